// The order of the test files. More files run at once than the machine has cores, because most tests spend much
// of their time waiting. The order mixes files that wait with files that compute, and starts long files early.

/** The longest files that keep processes busy. The two upgrade files are apart, because each needs a core. */
export const BUSY = [
  "framework/cli/test/upgrade-project.long.test.ts",
  "framework/cli/test/backup.long.test.ts",
  "framework/cli/test/placement.long.test.ts",
  "test/integration/checkpoints.long.test.ts",
  "framework/cli/test/signed.long.test.ts",
  "framework/cli/test/upgrade.long.test.ts",
  "test/e2e/installed-projects.long.test.ts",
  "framework/cli/test/deploy.long.test.ts",
  "framework/cli/test/console.long.test.ts",
  "framework/cli/test/existing-cluster.long.test.ts",
  "test/integration/rolling-restart.long.test.ts",
  "test/conformance/conformance.long.test.ts",
  "test/chaos/chaos.long.test.ts",
  "test/integration/trace-integrity.long.test.ts",
  "test/chaos/linked/linked.long.test.ts",
  "test/manual/examples.long.test.ts",
  "framework/cli/test/channels.long.test.ts",
  "test/e2e/install.test.ts",
  "test/simulation/slice.test.ts",
  "test/conformance/conformance.test.ts",
]

/** The longest files that mostly wait, longest first. */
export const WAITING = [
  "test/integration/sites.long.test.ts",
  "framework/cli/test/doctor.long.test.ts",
  "test/e2e/traces.long.test.ts",
  "framework/cli/test/rendered-group.long.test.ts",
  "framework/cli/test/dev.long.test.ts",
  "framework/cli/test/merging-modes.long.test.ts",
  "test/chaos/cut-off.long.test.ts",
  "framework/runtime/test/host/log-copies.long.test.ts",
]

/** Files that assert limits on real time. They run last, beside each other, and most of them use little CPU. */
export const TIMED = [
  "framework/runtime/test/client/slow-link.long.test.ts",
  "framework/runtime/test/host/out-of-storage.long.test.ts",
  "framework/runtime/test/host/departure.long.test.ts",
  "framework/runtime/test/host/host.test.ts",
  "framework/runtime/test/client/connect.test.ts",
  "framework/nats/test/log/cluster.long.test.ts",
  "framework/nats/test/connection/",
]

/** Long files that only compute, in virtual time. */
const COMPUTING =
  /(^|\/)(test\/simulation|framework\/(core|actor|replication|testing)\/test)\/.*\.long\.test\.ts$/

/** The share of the run by whose end all long files have started. */
const LONG_FILES_SHARE = 0.5

/** Sorts test files, whose paths are relative to the repository. Files of one kind keep their order, unless listed. */
export function orderTestFiles(files: ReadonlyArray<string>): ReadonlyArray<string> {
  const select = (paths: ReadonlyArray<string>): Array<string> =>
    paths.flatMap((path) => files.filter((file) => file.startsWith(path)))
  const long = [select(BUSY), select(WAITING), files.filter(isComputing)]
  const timed = select(TIMED)
  const listed = new Set([...long.flat(), ...timed])
  const others = files.filter((file) => !listed.has(file))
  const mixed = [...long.flatMap((kind) => spread(kind, LONG_FILES_SHARE)), ...spread(others, 1)]
  return [...mixed.toSorted((a, b) => a.place - b.place).map(({ file }) => file), ...timed]
}

export function isComputing(file: string): boolean {
  return COMPUTING.test(file)
}

/** Gives the files evenly spaced places from 0 up to `end`. */
function spread(files: ReadonlyArray<string>, end: number): Array<{ file: string; place: number }> {
  return files.map((file, index) => ({ file, place: (index / files.length) * end }))
}
