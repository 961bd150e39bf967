"""Workers as the leader sees them: their load, which jobs they may take, and whether they are alive."""
