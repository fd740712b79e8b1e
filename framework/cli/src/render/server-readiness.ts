/** Address of the NATS monitoring endpoint inside a server's container, used by probes. */
export const MONITOR_ADDRESS = "127.0.0.1:8222"

/**
 * An awk program that checks whether a NATS server's log copies are up to date. Its input is two consecutive
 * responses from the server's `/raftz` endpoint. The program exits with 0 if every log copy meets three
 * conditions:
 *
 * - The copy has a Raft leader.
 * - The copy is neither catching up nor paused.
 * - By the second response, the copy has applied all entries that the first response reported as committed.
 */
const COPIES_CURRENT_AWK = [
  '/"S-R/ { name = $1; leaderless++ }',
  '/"leader":/ { leaderless-- }',
  '/"(catching_up|paused)": true/ { behind++ }',
  '/"committed":/ && !(name in committed) { committed[name] = $2 + 0 }',
  '/"applied":/ { applied[name] = $2 + 0 }',
  "END { for (name in committed) behind += applied[name] < committed[name]; exit leaderless || behind }",
].join(" ")

/**
 * Returns a command that exits with 0 if all log copies on a NATS server are up to date. The `/healthz`
 * endpoint alone is not enough. A restarted server reports itself healthy, even with outdated copies, until a
 * log's Raft leader contacts the server.
 */
export function serverReadinessCommand(monitor = MONITOR_ADDRESS): ReadonlyArray<string> {
  const get = (path: string): string => `wget -qO- 'http://${monitor}/${path}'`
  const getRaftz = get("raftz?acc=LOCKSTEP") // 404 if no log is replicated
  return [
    "sh",
    "-c",
    `${get("healthz")} && { ${getRaftz}; sleep 1; ${getRaftz}; } | awk '${COPIES_CURRENT_AWK}' && ${get("healthz")}`,
  ]
}
