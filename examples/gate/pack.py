"""Pack the scripts of this folder into one archive and leave it in the key-value store."""

import hashlib
import io
import tarfile
from pathlib import Path

from titan.sdk import TitanClient, current

packed = io.BytesIO()
with tarfile.open(fileobj=packed, mode="w:gz") as archive:
    for path in sorted(Path().glob("*.py")):
        archive.add(path)
data = packed.getvalue()
with TitanClient() as client:
    client.store.set(f"release/{current().run}", data)
print(f"packed {len(data)} bytes, SHA-256 {hashlib.sha256(data).hexdigest()}")
