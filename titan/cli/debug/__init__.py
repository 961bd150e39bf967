"""`titan exec` and `checkout`: entering a job, or reproducing it locally."""
