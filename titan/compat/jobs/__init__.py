"""What a worker infers about jobs of editions 1 and 2, from their scripts and the names of their files.

The worker imports these modules only for such a job.
"""
