"""A plugin of pytest that writes a line for each test to verdicts.txt, for `cargo xtask conformance`."""


def pytest_runtest_logreport(report):
    name = report.nodeid.split("::", 1)[-1]
    if report.failed:
        line = f"FAIL {name}"
    elif report.skipped:
        reason = report.longrepr[2].removeprefix("Skipped").strip(": ")
        line = f"SKIP {name}: the suite skips it" + (f": {reason}" if reason else "")
    elif report.when == "call":
        line = f"PASS {name}\nTIME {report.duration:.3f} {name}"
    else:
        return
    with open("verdicts.txt", "a", encoding="utf-8") as verdicts:
        print(line, file=verdicts)
