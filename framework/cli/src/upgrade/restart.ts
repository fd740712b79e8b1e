import { spawn } from "node:child_process"
import { once } from "node:events"
import type { Deployment } from "../apply/deployment.ts"
import { Failure } from "../failure.ts"
import type { Manifest } from "../manifest/manifest.ts"
import { tell } from "../verb.ts"

/** A command that is the same for two replicas would stop both. */
export function checkTemplate(template: string | undefined, manifest: Manifest): void {
  if (template === undefined) return
  const commands = new Set(manifest.replicas.map(({ name }) => filled(template, manifest, name)))
  if (template.trim() === "" || commands.size < manifest.replicas.length)
    throw new Failure(
      "usage",
      "--restart must be another command for each replica. Nothing was changed.",
      "write it like --restart 'ssh {host} systemctl restart lockstep-{group}-replica-{replica}'",
    )
}

/** By the operator's command, or by the operator. Yields what went wrong. */
export async function restart(
  { manifest, timeoutMs }: Deployment,
  name: string,
  template: string | undefined,
): Promise<string | undefined> {
  if (template === undefined) {
    tell(filled("Restart {replica} on {host} with the new build now, and no other.", manifest, name))
    return undefined
  }
  const command = filled(template, manifest, name)
  tell(`Restarting ${name}.`) // the command may hold a secret
  const child = spawn(command, {
    shell: true,
    stdio: ["ignore", process.stderr, process.stderr],
    timeout: timeoutMs,
  })
  await once(child, "exit")
  if (child.exitCode === 0) return undefined
  return `the command that restarts ${name} ${child.killed ? "took longer than --timeout" : `ended with ${child.exitCode ?? child.signalCode}`}`
}

/** A manifest's names and hosts have no character that means something to a shell. */
function filled(template: string, { group, replicas }: Manifest, name: string): string {
  const host = replicas.find((replica) => replica.name === name)?.host ?? ""
  return template.replaceAll("{group}", group).replaceAll("{replica}", name).replaceAll("{host}", host)
}
