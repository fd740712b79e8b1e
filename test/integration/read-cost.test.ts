import { randomBytes } from "node:crypto"
import { findFreePorts } from "@lockstep/nats"
import { Command, Query, Replicated, stateMachine } from "lockstep"
import { startServer } from "lockstep/develop"
import { expect, it } from "vitest"
import { HostGroup } from "../groups/hosts.ts"

@Replicated({ name: "Page", version: 1, mode: stateMachine({ faults: 1, faultModel: "byzantine" }) })
class Page {
  text = ""

  @Command()
  write(text: string): void {
    this.text = text
  }

  @Query()
  read(): string {
    return this.text
  }
}

it.each(["linearizable", "eventual"] as const)(
  "sends the results of %s reads from two of three voters",
  async (reads) => {
    const [port] = await findFreePorts(1)
    await using server = await startServer({ config: `http: "127.0.0.1:${port}"` })
    await using group = await HostGroup.start([Page], { server, disks: false })
    await using client = await group.connect()
    const sentBytes = async () =>
      JSON.parse(await (await fetch(`http://127.0.0.1:${port}/varz`)).text()).out_bytes
    const [page, text] = [client.actor(Page, "a", { reads }), randomBytes(500).toString("hex")]
    await page.write(text)
    const before = await sentBytes()
    for (let batch = 0; batch < 100; batch++)
      expect(await Promise.all(Array.from({ length: 32 }, () => page.read()))).toEqual(Array(32).fill(text))
    expect(((await sentBytes()) - before) / 3200).toBeLessThan(2400)
  },
)
