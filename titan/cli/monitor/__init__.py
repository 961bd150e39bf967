"""Commands that show runs and jobs, such as `titan status`, `logs`, `why` and `top`; alert channels."""
