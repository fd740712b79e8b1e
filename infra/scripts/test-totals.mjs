// Usage: node infra/scripts/test-totals.mjs <results.json> …
//
// Sums vitest's JSON reports and prints "N passed, N failed[, N skipped]", the last line of CI. A missing
// report counts as a failure, and so does a test file that could not be loaded. Errors outside any test are
// not in the reports; .ci/run detects them from vitest's exit code. Runs on Node 20.
import { readFileSync } from "node:fs"

const all = process.argv.slice(2).map(totals)
const sum = (kind) => all.reduce((count, total) => count + total[kind], 0)
console.log(
  `${sum("passed")} passed, ${sum("failed")} failed${sum("skipped") > 0 ? `, ${sum("skipped")} skipped` : ""}`,
)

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
  return {
    passed: report.numPassedTests,
    failed: report.numFailedTests + unloaded,
    skipped: report.numPendingTests + report.numTodoTests,
  }
}
