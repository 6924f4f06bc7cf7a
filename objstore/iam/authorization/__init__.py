"""The authorization of IAM requests, and the explanations of denials."""
