"""What belongs to the whole process: its clocks, its log, its event loop and its terminal."""
