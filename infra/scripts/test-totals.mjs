// Usage: node infra/scripts/test-totals.mjs <results.json> …
//
// Sums vitest's JSON reports and prints "N passed, N failed[, N skipped]", the last line of CI. A missing
// report counts as a failure, and so does a test file that could not be loaded. Errors outside any test are
// not in the reports; .ci/run detects them from vitest's exit code. A skipped test counts as failed, unless CI
// cannot be expected to run it. The exit code is 1 if any test has failed.
import { readFileSync } from "node:fs"

/** The tests that CI may skip, by path and title. */
const EXCUSED = [
  // A mode does not give every guarantee.
  /test\/conformance\/conformance\S* .*: not given, because /,
  /test\/conformance\/(command-rules|rate-limits)\S* .*idempotency key/,
  // Building the collector takes minutes, so the hosted workflow runs this test after each soak.
  /test\/integration\/collector\./,
  // These take minutes too, and also run after each soak.
  /test\/clients\/.*\(thorough\)/,
  // Only root can give a file to another user.
  ...(process.getuid?.() === 0 ? [] : [/keeps a key readable to the user of a running unit/]),
]

const all = process.argv.slice(2).map(totals)
const sum = (kind) => all.reduce((count, total) => count + total[kind], 0)
console.log(
  `${sum("passed")} passed, ${sum("failed")} failed${sum("skipped") > 0 ? `, ${sum("skipped")} skipped` : ""}`,
)
if (sum("failed") > 0) process.exitCode = 1

function totals(file) {
  let report
  try {
    report = JSON.parse(readFileSync(file, "utf8"))
  } catch (error) {
    console.error(`no test results in ${file}: ${error.message}`)
    return { passed: 0, failed: 1, skipped: 0 }
  }
  const unloaded = report.testResults.filter(
    ({ status, assertionResults }) =>
      status === "failed" && !assertionResults.some((assertion) => assertion.status === "failed"),
  ).length
  // The tests of a file whose setup has failed are skipped too, and that file is already counted.
  const unexcused = report.testResults
    .filter(({ status }) => status !== "failed")
    .flatMap(({ name, assertionResults }) =>
      assertionResults
        .filter(({ status }) => status !== "passed")
        .map(({ fullName }) => `${name} ${fullName}`),
    )
    .filter((test) => !EXCUSED.some((pattern) => pattern.test(test)))
  for (const test of unexcused) console.error(`skipped, but CI must run it: ${test}`)
  return {
    passed: report.numPassedTests,
    failed: report.numFailedTests + unloaded + unexcused.length,
    skipped: report.numPendingTests + report.numTodoTests - unexcused.length,
  }
}
