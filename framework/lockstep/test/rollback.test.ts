import { defineActors, type ExecutionResult, Executor } from "@lockstep/actor"
import { encode, ReplicaId } from "@lockstep/core"
import { CrdtDocument, VersionVector, WriterId } from "@lockstep/replication/crdt"
import * as fc from "fast-check"
import {
  ActorError,
  Command,
  crdt,
  LWWRegister,
  multiMaster,
  ORMap,
  ORSet,
  PNCounter,
  Replicated,
} from "lockstep"
import { YDoc } from "lockstep/yjs"
import { expect, it } from "vitest"

const mode = multiMaster({ conflicts: crdt() })

@Replicated({ name: "Board", version: 1, mode, onError: "rollback" })
class Board {
  count = new PNCounter()
  title = new LWWRegister<Array<number>>()
  tags = new ORMap<number, ORSet<number>>(() => new ORSet())
  page = new YDoc()

  @Command()
  edit(edits: ReadonlyArray<readonly [number, number]>, fails: boolean): unknown {
    const text = this.page.doc.getText()
    for (const [what, n] of edits) {
      if (what === 0) this.count.add(n)
      if (what === 1) this.title.set([n])
      if (what === 2) this.tags.at(n % 2).add(n)
      if (what === 3) this.tags.at(n % 2).remove(n)
      if (what === 4) this.tags.remove(n % 2)
      if (what === 5) text.insert(0, String(n))
      if (what === 6) this.title.value?.push(n)
    }
    if (fails) throw new ActorError("Failed")
    return [
      this.count.value,
      this.title.value,
      [...this.tags].map(([key, tags]) => [key, tags.values]),
      text.toJSON(),
    ]
  }
}

type Batch = ReadonlyArray<readonly [unknown, boolean]>

/** Executes the batches, and returns the outcome of a last command that reads everything. */
function after(batches: ReadonlyArray<Batch>): Uint8Array | undefined {
  const world = {
    clock: () => 0,
    random: () => 0,
    uuid: () => "",
    onUncaught: ({ error }: { error: unknown }) => expect.fail(String(error)),
  }
  const executor = new Executor({
    definitions: defineActors([Board]),
    ...world,
    ...(mode.state && { state: mode.state }),
  })
  const writer = WriterId(ReplicaId("r0"), "a")
  const [document, seen] = [CrdtDocument.empty(), new VersionVector()]
  let last: ExecutionResult | undefined
  for (const batch of [...batches, [[[], false]]]) {
    const commands = batch.map((args) => ({ actor: 0, member: "edit", args: encode(args), trace: undefined }))
    const actors = [{ type: "Board", key: "a", id: "a", row: undefined, decoded: document.copy() }]
    const of = { token: 0, client: "crqhmv_1", session: 1, number: 0, room: 1e6, writer }
    executor.run({ ...of, kind: "command", actors, commands }, (executed) => (last = executed))
    if (last?.rows[0] === undefined) continue
    const dot = { writer, seq: seen.last(writer) + 1 }
    document.apply(last.rows[0], { dot, stamp: { ms: dot.seq, count: 0, writer }, after: seen })
    seen.advance(dot)
  }
  return last?.outcomes
}

it("leaves CRDTs as if the failed commands of a batch had never run", async () => {
  const command = fc.tuple(fc.array(fc.tuple(fc.nat(6), fc.nat(3))), fc.boolean())
  await fc.assert(
    fc.property(fc.array(fc.array(command), { maxLength: 3 }), (batches) => {
      expect(after(batches)).toEqual(after(batches.map((batch) => batch.filter(([, fails]) => !fails))))
    }),
  )
})
