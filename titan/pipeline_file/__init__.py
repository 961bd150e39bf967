"""Pipeline files: YAML into a `PipelineSpec` (`loader.py`) and back (`written_form.py`); crontabs."""
