import { expect, it } from "vitest"
import { Deployed } from "./deployed.ts"
import { writeManifest } from "./supervisor.ts"

const SOURCE = `import { Command, Replicated, stateMachine } from "lockstep"
function define(Class, options) {
  for (const name of Object.getOwnPropertyNames(Class.prototype).filter((one) => one !== "constructor"))
    Command()(Class.prototype, name, Object.getOwnPropertyDescriptor(Class.prototype, name))
  const mode = stateMachine({ faults: 0, faultModel: "crash" })
  Replicated({ name: Class.name, version: 1, messaging: true, mode, ...options })(Class)
  return Class
}
class Account {
  cents = 0
  credit() { this.cents += 100 }
}
class Payroll {
  pay(context) { for (let i = 0; i < 20; i++) context.send(Account, "a" + i).credit() }
}
export const actors = [define(Account), define(Payroll, { group: "shop" })]
`

it("a restore of one group never leaves a link from before a split", async () => {
  await using bank = new Deployed(SOURCE)
  const succeed = (line: string) => bank.succeed(...line.split(" "))
  const { log, replicas } = await writeManifest(bank.project)
  const manifest = await bank.render({
    log: { ...log, copies: 1, servers: log.servers.slice(0, 1) },
    replicas: replicas.slice(0, 1),
    links: [["shop", "bank"]],
    groups: { bank: { partitions: 8 } },
  })
  await writeManifest(bank.project, { ...manifest, groups: {} })
  bank.supervisor.start()
  await succeed("apply")
  await succeed("backup early.backup")
  await writeManifest(bank.project, { ...manifest, groups: { bank: { partitions: 4 } } })
  await succeed("apply")
  // A second split can be cancelled like the first.
  await writeManifest(bank.project, manifest)
  const { stderr } = await bank.project.startSignalled(["Preparing the new", "SIGINT"], "apply").ended
  expect(stderr).toContain("it was interrupted. The group is as it was.")

  await succeed("restore early.backup --group shop --replace")
  // The replica restarts after the restore. Until then, the call is not sent.
  const pay = () => bank.project.run("call", "Payroll", "march", "pay", "--manifest=lockstep.yaml")
  await expect.poll(pay, { timeout: 60_000 }).toMatchObject({ code: 0 })
  const total = () =>
    bank.succeed("sql", "--manifest=lockstep.yaml", "--csv", "select count(*), sum(cents) from Account")
  await expect.poll(total, { timeout: 60_000 }).toContain("20,2000")

  await succeed("backup late.backup")
  await succeed("restore early.backup --replace")
  expect(await bank.project.run("restore", "late.backup", "--group", "bank", "--replace")).toMatchObject({
    code: 3,
    stderr: expect.stringContaining("as if it had 1 partition"),
  })
}, 300_000)
