/** Address of the NATS monitoring endpoint inside a server's container, used by probes. */
export const MONITOR_ADDRESS = "127.0.0.1:8222"

/**
 * An awk program that reads two consecutive responses of a NATS server's `/raftz` endpoint. It exits with 0
 * if each log copy on the server has a leader, is not catching up, and in the second response has applied
 * every entry that was committed in the first.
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
 * Returns a command that exits with 0 if all log copies on a NATS server are up to date. `/healthz` alone is
 * not enough: after a restart it returns 200 until the server is contacted by a log's leader.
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
