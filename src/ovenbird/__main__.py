"""`python -m ovenbird` is the same as `ovenbird`."""

from ovenbird.cli.main import main

if __name__ == "__main__":
    main()
