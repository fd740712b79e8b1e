// Failures, figures and suggested commands as text for people. Nothing here loads the framework.
export { errorMessageOf, EXIT_CODES, Failure } from "./failure.ts"
export { formatBytes, formatCount, formatCountOf, formatPercent, mergeAcrossPartitions } from "./figures.ts"
export { flagsOf, quoteForShell } from "./shell.ts"
