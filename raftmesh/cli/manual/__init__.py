"""What the command says about itself: its help in groups, examples, and man pages."""
