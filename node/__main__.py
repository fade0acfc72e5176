"""`python -m node`, which earlier checkouts documented and wrote into the command lines of services."""

from dayfly.__main__ import main

if __name__ == "__main__":
    main()
