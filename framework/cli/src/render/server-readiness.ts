/** Where a server in a container answers probes. */
export const MONITOR = "127.0.0.1:8222"

/** Over two looks at `/raftz`: each log has a leader, is not catching up, and has applied at the second what was committed at the first. */
const CURRENT = [
  '/"S-R/ { name = $1; leaderless++ }',
  '/"leader":/ { leaderless-- }',
  '/"(catching_up|paused)": true/ { behind++ }',
  '/"committed":/ && !(name in committed) { committed[name] = $2 + 0 }',
  '/"applied":/ { applied[name] = $2 + 0 }',
  "END { for (name in committed) behind += applied[name] < committed[name]; exit leaderless || behind }",
].join(" ")

/** A command that ends with 0 if all copies on a server are current. `/healthz` alone also says 200 after a restart, until a log's leader is heard. */
export function serverReadiness(monitor = MONITOR): ReadonlyArray<string> {
  const get = (path: string): string => `wget -qO- 'http://${monitor}/${path}'`
  const look = get("raftz?acc=LOCKSTEP") // 404 where no log is replicated
  return [
    "sh",
    "-c",
    `${get("healthz")} && { ${look}; sleep 1; ${look}; } | awk '${CURRENT}' && ${get("healthz")}`,
  ]
}
