"""`dayfly doctor`: gathering facts, and judging them."""
