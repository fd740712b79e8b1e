import { Command, Replicated } from "lockstep"
import { develop } from "lockstep/develop"
import { expect, it } from "vitest"
import { assessHealth } from "../../framework/operator/src/readers/status/health.ts"
import { survey } from "../../framework/operator/src/readers/status/survey.ts"
import { FOUR_MODES } from "./modes.ts"

it.each(FOUR_MODES)("a %s group is down once a partition has failed on every replica", async (_, inner) => {
  const protocols: Array<ReturnType<typeof inner.replica>> = []
  const mode: typeof inner = {
    ...inner,
    replica(options) {
      const protocol = inner.replica(options)
      protocols.push(protocol)
      return protocol
    },
  }
  @Replicated({ name: "Idle", version: 1, mode })
  class Idle {
    @Command() rest(): void {}
  }
  await using group = await develop([Idle], { onEvent: () => {} })
  for (const protocol of protocols)
    protocol.step = () => {
      throw new Error("a bug")
    }
  await expect.poll(() => group.hosts.some(({ live }) => live)).toBe(false)
  const { health, problems } = assessHealth(await survey({ servers: group.servers, group: "main" }), [])
  expect(health).toBe("down")
  expect(problems).toContainEqual(expect.stringMatching(/^r0 .*needs a restart/))
})
