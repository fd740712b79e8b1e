import { spawn } from "node:child_process"
import { once } from "node:events"
import type { Deployment } from "../apply/deployment.ts"
import { Failure } from "../failure.ts"
import type { Manifest } from "../manifest/manifest.ts"
import { printStderr } from "../subcommand.ts"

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
      "use placeholders, as in --restart 'ssh {host} systemctl restart lockstep-{group}-replica-{replica}'",
    )
}

/**
 * Runs the `--restart` command for one replica. Without a command, prompts the operator to restart it.
 * Returns an error message if the command fails.
 */
export async function restartReplica(
  { manifest, timeoutMs }: Deployment,
  name: string,
  template: string | undefined,
): Promise<string | undefined> {
  if (template === undefined) {
    printStderr(
      fillTemplate(
        "Restart {replica} on {host} with the new build now. Do not restart any other replica.",
        manifest,
        name,
      ),
    )
    return undefined
  }
  const command = fillTemplate(template, manifest, name)
  printStderr(`Restarting ${name}.`) // do not print the command: it may contain a secret
  const child = spawn(command, {
    shell: true,
    stdio: ["ignore", process.stderr, process.stderr],
    timeout: timeoutMs,
  })
  await once(child, "exit")
  if (child.exitCode === 0) return undefined
  return `the restart command for ${name} ${child.killed ? "took longer than --timeout" : `exited with ${child.exitCode ?? child.signalCode}`}`
}

/**
 * Substitutes `{group}`, `{replica}` and `{host}` in the template. The values need no shell quoting, because
 * names and hosts in a manifest cannot contain shell metacharacters.
 */
function fillTemplate(template: string, { group, replicas }: Manifest, name: string): string {
  const host = replicas.find((replica) => replica.name === name)?.host ?? ""
  return template.replaceAll("{group}", group).replaceAll("{replica}", name).replaceAll("{host}", host)
}
