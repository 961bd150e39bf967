Exit codes:
  0: Success. For `titan run`, the run completed.
  1: The run did not complete, a new service version never became healthy, or another error occurred.
  2: Invalid option, file or value.
  4: The object was not found.
  5: The request conflicts with the cluster's state.
  69: No master could serve the request. Retry later.
  70: Fatal error, such as corrupt data, a data directory in use or a bug.
  71: Operating system error, such as a missing file or permission.
  75: The request may or may not have taken effect. Repeat it to find out.
  76: The address does not belong to a Titan master.
  77: Authentication failed or permission was denied.
  78: This master was removed from its cluster. Do not restart it.
  130: Interrupted.
  141: The reader of standard output closed the pipe.
