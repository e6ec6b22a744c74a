"""Prints what would break a program that uses a release: `check_api.py RELEASED_SRC PRESENT_SRC`."""

import sys

import griffe


def main() -> None:
    released, present = (
        griffe.load("bramah", search_paths=[folder], try_relative_path=False, allow_inspection=False)
        for folder in sys.argv[1:]
    )
    breaks = [
        found.explain(griffe.ExplanationStyle.MARKDOWN)
        for found in griffe.find_breaking_changes(released, present)
    ]
    sys.exit("\n".join(breaks) or 0)


if __name__ == "__main__":
    main()
