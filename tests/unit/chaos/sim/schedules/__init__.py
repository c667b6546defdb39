"""The simulator's directed fault schedules."""
