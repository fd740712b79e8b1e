import { setTimeout as sleep } from "node:timers/promises"
import { pathToFileURL } from "node:url"
import { connect } from "lockstep"
import { expect, it } from "vitest"
import { manifestOf } from "../src/init/templates.ts"
import { LONG_POLL, startDev, VOTING } from "./dev-project.ts"
import { Project } from "./program.ts"

/** Returns a counter that sets timers for a bell, which is in another group because it has another mode. */
function source({ messaging = true, step = 1 }): string {
  return `import { type ActorContext, Command, primaryBackup, Query, Replicated, stateMachine } from "lockstep"
@Replicated({ name: "Counter", version: 1, mode: ${VOTING}, messaging: ${messaging} })
export class Counter {
  count = 0
  @Command() add(): number { return ++this.count }
  @Command() remind(after: number, context: ActorContext): void { context.send(Bell, "a", { after }).ring() }
}
@Replicated({ name: "Bell", version: 1, mode: primaryBackup({ replication: "synchronous" }), messaging: ${messaging} })
export class Bell {
  rings: Array<number> = []
  @Command(${messaging ? '{ allow: ["shop:Counter"] }' : ""}) ring(): void { this.rings.push(${step}) }
  @Query() read(): Array<number> { return this.rings }
}
export const actors = [Counter, Bell]`
}

interface Classes {
  readonly Counter: new () => { remind(after: number): void }
  readonly Bell: new () => { read(): Array<number> }
}

it("lockstep dev names its groups as the manifest does, links them after a reload, and keeps a timer through a reload and while it is off", async () => {
  using project = new Project({
    "actors.ts": source({ messaging: false }),
    "lockstep.yaml": manifestOf({ group: "shop", actors: "actors.ts" }),
  })
  await using first = await startDev(project)
  expect(await first.counter.add()).toBe(1)
  project.write("actors.ts", source({}))
  await first.waitForOutput("Reloaded")
  const module = `${pathToFileURL(project.path(".lockstep/actors/actors.mjs")).href}?messaging`
  const { Counter, Bell }: Classes = await import(module)
  await using client = await connect({ servers: first.servers, limits: { deadlineMs: LONG_POLL.timeout } })
  const [counter, bell] = [client.actor(Counter, "a"), client.actor(Bell, "a")]

  // The reload stops the replicas well within the delay, so only the new code can ring.
  await counter.remind(5000)
  project.write("actors.ts", source({ step: 2 }))
  await first.waitForOutput("Reloaded")
  await expect.poll(() => bell.read(), LONG_POLL).toEqual([2])

  project.write("actors.ts", source({ messaging: false }))
  await first.waitForOutput("no class of its group has `messaging: true` any more")
  project.write("actors.ts", source({ step: 2 }))
  await first.waitForOutput("match the running code again")

  await counter.remind(3000)
  const due = sleep(3000)
  expect(await bell.read()).toEqual([2])
  await first[Symbol.asyncDispose]()
  await due
  project.write("lockstep.yaml", manifestOf({ group: "store", actors: "actors.ts" }))
  await using second = await startDev(project)
  expect(second.output.stderr).toContain("names the group store, but the saved state belongs to shop")
  await expect.poll(() => bell.read(), LONG_POLL).toEqual([2, 2])
  expect(await second.counter.add()).toBe(2)
  expect(first.output.stderr + second.output.stderr).not.toContain("Could not")
})
