import { spawn } from "node:child_process"
import { once } from "node:events"
import { Failure } from "@lockstep/operator/text"
import type { Manifest } from "../manifest/manifest.ts"
import { printStderr } from "../subcommand.ts"

interface RestartOptions {
  /** The `--restart` command. Without one, the operator restarts each replica. */
  readonly template: string | undefined
  /** The id of the release to activate. */
  readonly release: string
  readonly timeoutMs: number
}

/**
 * Throws a `Failure` unless `--restart` expands to a different command for each replica. A shared command
 * would stop two replicas at once.
 */
export function checkRestartTemplate(template: string | undefined, manifest: Manifest): void {
  if (template === undefined) return
  const commands = new Set(manifest.replicas.map(({ name }) => fillTemplate(template, manifest, name)))
  if (template.trim() === "" || commands.size < manifest.replicas.length)
    throw new Failure(
      "usage",
      "--restart must expand to a different command for each replica. Nothing was changed.",
      `use placeholders, as in ${EXAMPLE}`,
    )
}

const EXAMPLE = "--restart 'ssh {host} lockstep-{group}-activate {replica} {release}'"

/** Restarts a project's replica processes with the new code. */
export class Restarter {
  readonly #manifest: Manifest
  readonly #options: RestartOptions

  constructor(manifest: Manifest, options: RestartOptions) {
    this.#manifest = manifest
    this.#options = options
  }

  /** Whether a command restarts the replicas, and not a person or a script that reads the prompts. */
  get isAutomatic(): boolean {
    return this.#options.template !== undefined
  }

  /** A sentence for a failed upgrade, if the command may have restarted a replica with its old release. */
  get advice(): string {
    return this.#options.template?.includes("{release}") === false
      ? `On systemd, a plain restart keeps the replica's release: use ${EXAMPLE}. `
      : ""
  }

  /** Runs the command for one replica, or asks the operator to restart it. Rejects if the command fails. */
  async restart(name: string, signal: AbortSignal): Promise<void> {
    const { template, release, timeoutMs } = this.#options
    if (template === undefined) {
      const prompt = `Restart {replica} on {host} with release ${release} now. Do not restart any other replica.`
      return printStderr(fillTemplate(prompt, this.#manifest, name))
    }
    const command = fillTemplate(template, this.#manifest, name).replaceAll("{release}", release)
    printStderr(`Restarting ${name}.`) // do not print the command: it may contain a secret
    const child = spawn(command, {
      shell: true,
      stdio: ["ignore", process.stderr, process.stderr],
      timeout: timeoutMs,
    })
    // An interruption leaves the command running, because half a restart would leave the replica down.
    await once(child, "exit", { signal }).catch((cause: unknown) => {
      throw signal.aborted ? new Error("the command was interrupted") : cause
    })
    if (child.exitCode === 0) return
    throw new Error(
      `the restart command for ${name} ${child.killed ? "took longer than --timeout" : `exited with ${child.exitCode ?? child.signalCode}`}`,
    )
  }
}

/**
 * Substitutes `{group}`, `{replica}` and `{host}` in the template. The values need no shell quoting, because
 * names and hosts in a manifest cannot contain shell metacharacters.
 */
function fillTemplate(template: string, { group, replicas }: Manifest, name: string): string {
  const host = replicas.find((replica) => replica.name === name)?.host ?? ""
  return template.replaceAll("{group}", group).replaceAll("{replica}", name).replaceAll("{host}", host)
}
