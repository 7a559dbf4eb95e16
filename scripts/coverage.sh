#!/usr/bin/env bash
# Reports the lines of the core crate that the simulator does not reach with any seed.
#
#   scripts/coverage.sh [SEEDS [FROM]]                                       (400 seeds from 0)
#
# kcov counts the lines in a build without optimisation, which takes some minutes. The build has no code for unwinding after a
# panic, because kcov would count that code at the end of each block. Lines that the simulator's scenarios reach count too.
# The script enforces no minimum. It prints the files with the most lines that were not reached, and two totals. With
# `LINES=1` it also prints those lines. Declarations with a derive count as lines too; the total "in functions" leaves them
# out. The HTML report of kcov is in target/coverage/report.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

readonly SEEDS=${1:-400} FROM=${2:-0}
readonly TARGET=target/coverage
readonly REPORT=$TARGET/report

bash scripts/install-deps.sh kcov
CARGO_TARGET_DIR=$TARGET "${CARGO:-cargo}" build -p failover-sim \
    --config 'profile.dev.package.failover-core.opt-level=0' \
    --config 'profile.dev.package.failover-core.debug="full"' \
    --config 'profile.dev.panic="abort"'
rm -rf "$REPORT"
kcov --include-path="$PWD/crates/core/src" "$REPORT" \
    "$TARGET/debug/failover-sim" --seeds "$SEEDS" --from "$FROM" --jobs 1
# Run one seed again with its journal, which the other runs do not write. kcov merges runs that use the same directory.
kcov --include-path="$PWD/crates/core/src" "$REPORT" \
    "$TARGET/debug/failover-sim" --seed "$FROM" >/dev/null
for scenario in crates/sim/tests/scenarios/*.txt; do
    kcov --include-path="$PWD/crates/core/src" "$REPORT" \
        "$TARGET/debug/failover-sim" --scenario "$scenario" >/dev/null
done

python3 - "$REPORT" <<'PYTHON'
import glob, os, re, sys
from xml.etree import ElementTree

# Code for tests and for mutations.
LEFT_OUT = re.compile(r"(/tests/|/tests\.rs$|/sample\.rs$|/mutation\.rs$)")
NOISE = re.compile(r'"(?:\\.|[^"\\])*"|\'(?:\\.|[^\'\\])\'|//.*')

def in_functions(source):
    """The numbers of the lines that are between the braces of a function."""
    lines, depth, body, awaited = set(), 0, None, False
    for number, line in enumerate(source, 1):
        line = NOISE.sub("", line)
        awaited = awaited or (body is None and re.search(r"\bfn \w", line) is not None)
        if body is not None:
            lines.add(number)
        for char in line:
            if char == "{":
                depth += 1
                if awaited and body is None:
                    body, awaited = depth, False
                    lines.add(number)
            elif char == "}":
                if body == depth:
                    body = None
                depth -= 1
            elif char == ";" and body is None:
                awaited = False
    return lines

hits = {}
for report in glob.glob(os.path.join(sys.argv[1], "failover-sim.*", "cobertura.xml")):
    tree = ElementTree.parse(report)
    root = tree.findtext(".//source", "")
    for part in tree.iter("class"):
        path = os.path.join(root, part.get("filename"))
        if LEFT_OUT.search(path):
            continue
        for line in part.iter("line"):
            hits.setdefault(path, {})[int(line.get("number"))] = int(line.get("hits")) > 0
if not hits:
    sys.exit("coverage: kcov saw no line of crates/core/src")

rows, sums = [], {"of all lines": [0, 0], "of the lines in functions": [0, 0]}
for path, lines in hits.items():
    with open(path) as file:
        source = file.read().split("\n")
    inside = in_functions(source)
    missed = [number for number, hit in sorted(lines.items()) if not hit and number in inside]
    rows.append((len(missed), sum(number in inside for number in lines), path, missed, source))
    for sum_, counted in (("of all lines", lines), ("of the lines in functions", inside & set(lines))):
        sums[sum_][0] += sum(lines[number] for number in counted)
        sums[sum_][1] += len(counted)
print("lines in functions that no seed reached:")
for missed, total, path, numbers, source in sorted(rows, key=lambda row: -row[0]):
    if missed:
        print(f"{missed:>5} of {total:>4} {path.split('/core/src/')[-1]}")
        if os.environ.get("LINES"):
            for number in numbers:
                print(f"      {number:>5} {source[number - 1].rstrip()}")
for name, (hit, total) in sums.items():
    print(f"{100 * hit / total:.1f} % {name} ({hit} of {total})")
PYTHON
