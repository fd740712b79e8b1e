/** The parts of a run's id, which lead a client to the run's partition. */
export interface RunAddress {
  /** The group that hosts the run. */
  readonly group: string
  /** The name of the actor's class. */
  readonly type: string
  /** The actor's key. */
  readonly key: string
  /** Identifies the run within its partition: 20 hexadecimal digits. */
  readonly token: string
}

export function formatRunId({ group, type, key, token }: RunAddress): string {
  return `run_${token}_${Buffer.from(`${group} ${type} ${key}`).toString("base64url")}`
}

/**
 * Returns the actor of a run, or undefined if the text is not the id of a run. The run need not exist.
 *
 * @example
 * ```ts
 * import { parseRunId } from "lockstep/dynamic"
 *
 * export const isOwnRun = (id: string, user: string): boolean => parseRunId(id)?.key === user
 * ```
 */
export function parseRunId(id: unknown): RunAddress | undefined {
  const [, token, actor] = /^run_([0-9a-f]{20})_([\w-]{1,2000})$/.exec(typeof id === "string" ? id : "") ?? []
  const [, group, type, key] =
    /^(\S+) (\S+) (.+)$/s.exec(Buffer.from(actor ?? "", "base64url").toString()) ?? []
  if (token === undefined || group === undefined || type === undefined || key === undefined) return undefined
  const address = { group, type, key, token }
  return formatRunId(address) === id ? address : undefined
}
