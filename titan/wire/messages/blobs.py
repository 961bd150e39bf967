"""Content-addressed files: what is missing, up and down."""

from titan.ids import Digest
from titan.wire.messages.base import Message, RequestRules


class BlobMissing(Message, frozen=True, kw_only=True, tag="blob.missing"):
    """Call → `BlobList` of those digests that the cluster does not hold."""

    rules = RequestRules("submit", "upload files", in_any_namespace=True, for_workers=True)

    digests: tuple[Digest, ...]


class BlobList(Message, frozen=True, kw_only=True, tag="blob.list"):
    """Digests."""

    digests: tuple[Digest, ...]


class BlobOffset(Message, frozen=True, kw_only=True, tag="blob.offset"):
    """Call → `BlobAt`: from where on this master needs the blob. `after` as in `PutBlob`."""

    rules = RequestRules("submit", "upload files", in_any_namespace=True, for_workers=True)

    digest: Digest
    size: int
    after: int = 0


class BlobAt(Message, frozen=True, kw_only=True, tag="blob.at"):
    """So many bytes of the blob are here. `is_whole`: it is checked and needs not be sent.

    `is_direct`: it belongs in object storage, so begin with `StartObject` instead.
    """

    offset: int
    is_whole: bool = False
    is_direct: bool = False


class PutBlob(Message, frozen=True, kw_only=True, tag="blob.put"):
    """Channel: the sender's bytes from `offset`; ends with `Ok` once enough masters hold the blob and
    it is published. An `offset` behind what is there is refused (conflict, offset_mismatch).

    `replica`: a master hands another a copy; it is only stored, the sender publishes. It judges by a
    state that has seen the entry `after`: what the sender knows to be deleted is not believed there.

    `sealed`: a replica from its first byte. One more piece follows once the sender has verified the digest:
    the seal of the blob's block checksums. The receiver compares that instead of hashing the blob again.

    `more`: the digests and sizes of further blobs whose bytes follow; no piece spans two of them. All
    blobs of such a group are small, distinct and sent whole.
    """

    rules = RequestRules("submit", "upload files", in_any_namespace=True, for_workers=True)

    digest: Digest
    size: int
    replica: bool = False
    offset: int = 0
    after: int = 0
    sealed: bool = False
    more: tuple[tuple[Digest, int], ...] = ()


class BlobStored(Message, frozen=True, kw_only=True, tag="blob.stored"):
    """Call, of a master to the leader → `Ok`, once it is committed that these masters hold the blob."""

    rules = RequestRules("nobody", at_leader=True)

    digest: Digest
    size: int
    holders: tuple[str, ...]
    uploader: str = ""
    more: tuple[tuple[Digest, int], ...] = ()  # as in `PutBlob`


class GetBlob(Message, frozen=True, kw_only=True, tag="blob.get"):
    """Channel → the blob's bytes from `offset`, `length` of them or all; ends with `Ok`.

    `direct`: if the blob is in object storage, send nothing and end with `ObjectSpan`.
    `gives_up`: if no master that answers has it, fail with `Conflict`, which is not retried.
    """

    rules = RequestRules("view", "download files", in_any_namespace=True, for_workers=True)

    digest: Digest
    offset: int = 0
    length: int = 0
    direct: bool = False
    gives_up: bool = False
