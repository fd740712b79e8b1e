import { expect, it, vi } from "vitest"
import { buildPackage, PACKAGE } from "../package.ts"
import { classesOf, connectTo, hostingsOf, settle, writeClasses } from "./archive.ts"
import { buildEarlierPackage } from "./earlier-package.ts"
import { Project } from "./project.ts"

await buildPackage()
const PREVIOUS = await buildEarlierPackage("d484efd3")

it("lockstep upgrade names the methods whose defaults change, and its gate shows a call of 0.3.0 that they change", async () => {
  await using today = new Project(PACKAGE)
  await using previous = new Project(PREVIOUS)
  for (const project of [today, previous]) writeClasses(project, "0.2.0")
  await today.startCluster({ group: "shop", callers: ["app"], links: [["shop", "bank"]] })
  previous.servers = today.servers
  const replicas = previous.startReplicas(
    ["shop", "bank"]
      .flatMap((group) => hostingsOf("signed", group))
      .map((hosting) => Object.assign(hosting, { keyFile: today.path(hosting.keyFile ?? "") })),
  )
  await vi.waitFor(() => today.run("apply"), { timeout: 120_000 })
  await replicas.ready()
  const client = await connectTo(today, "signed", "shop")
  const shop = client.actor((classesOf(today).signed["shop"] ?? []).at(0)!, "ada")
  await settle(client, shop.add(1, "note"))
  await expect(settle(client, shop.attempt("refuse"))).rejects.toMatchObject({ tookEffect: "yes" })

  const upgrade = ["upgrade", "--dry-run", "--old", "actors.js"]
  const refused = await today.run(...upgrade).catch(({ stdout, stderr }) => stdout + stderr)
  expect(refused).toMatch(/Shop \(.*attempt.*\): a command that throws now changes nothing/)
  expect(refused).toMatch(/Shop \(buy\): a bug or an outage now suspends/)
  expect(refused).toMatch(/Bank \(.*\): a write needs two replicas in sync/)
  expect(refused).toMatch(/throws Refused.*, and is undone/)
  expect(await today.run(...upgrade, "--accept", "Shop.attempt")).toContain("restart r0")
})
