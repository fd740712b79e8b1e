import { ByteReader, ByteWriter, encodeState } from "@lockstep/core"
import type { ActorDefinition } from "./actor-class.ts"
import type { CalledMethod } from "./admission.ts"
import type { ActorKeyAndArguments, ExecutedCall } from "./call.ts"
import type { CommandPosition } from "./context.ts"
import { JournalMark, type ResidentActor } from "./resident-actor.ts"
import { actorFromFields, actorFromState, FrozenActor } from "./row.ts"
import { constructActor } from "./user-code.ts"

/**
 * The recent calls of all actors that keep their changes on an error, so that a stack overflow can still be undone.
 * An actor's records form a chain from its latest call back to a snapshot. An `UndoLog` is built for frequent
 * rollbacks. This journal is built for none: it appends a few bytes per call, and takes snapshots rarely.
 *
 * All replicas clear their journals at the same calls, because only replicated facts decide it.
 */
export class CallJournal {
  #records = new ByteWriter(CAPACITY_BYTES)
  /** The address of the first record. Addresses only grow, so clearing the journal invalidates every chain. */
  #firstAddress = 0
  #frames: Array<Frame> = []
  /** The position object of the current batch, and the index of its first frame. */
  #batch: CommandPosition | undefined
  #batchSeq = 0
  #batchFrame = 0
  /** The snapshots of the states that cannot be encoded. */
  #clones: Array<object | undefined> = []
  /** The size of each actor's first snapshot. */
  #snapshotBytes = 0
  /** The cost of taking those snapshots again, in bytes to encode. */
  #snapshotCost = 0
  #startedMs = 0

  /** Forgets all calls. A checkpoint does that, because a restarted replica knows no earlier ones. */
  clear(): void {
    this.#firstAddress += this.#records.length
    if (this.#records.length > 2 * CALL_BYTES_MIN) this.#records = new ByteWriter(CAPACITY_BYTES)
    else this.#records.reset()
    this.#frames = []
    this.#batch = undefined
    this.#clones = []
    this.#snapshotBytes = 0
    this.#snapshotCost = 0
  }

  /** Records a call before it runs. Allocates only for the first call of a method in a batch. */
  record(
    method: CalledMethod,
    resident: ResidentActor,
    command: ActorKeyAndArguments,
    position: CommandPosition,
  ): void {
    // One batch can roll back a large actor many times, and each time leaves a snapshot behind.
    if (
      position !== this.#batch ||
      position.seq !== this.#batchSeq ||
      resident.lastCall === JournalMark.Broken
    )
      this.#beginBatch(position)
    const frame = this.#frameOf(method, position)
    if (resident.lastCall < this.#firstAddress) this.#snapshot(resident)
    const records = this.#records
    const address = this.#firstAddress + records.length
    records.varint(Kind.Call + frame)
    records.varint(address - resident.lastCall)
    records.varint(position.index)
    const args = command.readArgs()
    records.slice({ buffer: args.buffer, start: args.position, end: args.position + args.remaining })
    resident.lastCall = address
  }

  /** Returns the actor as of its snapshot, and the calls since then except the last. Ends the actor's chain. */
  rewind(
    definition: ActorDefinition,
    resident: ResidentActor,
  ): { readonly actor: object; readonly calls: ReadonlyArray<ExecutedCall> } {
    const bytes = this.#records.view()
    const calls: Array<ExecutedCall> = []
    let offset = resident.lastCall - this.#firstAddress
    resident.lastCall = JournalMark.Broken
    for (;;) {
      const reader = new ByteReader(bytes, offset)
      const kind = reader.varint()
      if (kind < Kind.Call) {
        const actor = this.#actorOf(definition, kind, reader)
        return { actor, calls: actor instanceof FrozenActor ? [] : calls.slice(1).toReversed() }
      }
      const { method, position } = this.#frames[kind - Kind.Call] as Frame // recorded with this call
      offset -= reader.varint()
      const [index, args] = [reader.varint(), reader.bytes()]
      const number = position.number + index - position.index
      const command = { key: resident.key, readArgs: () => new ByteReader(args) }
      calls.push({ method, command, position: { ...position, index, number } })
    }
  }

  /** Clears the journal once it is large or old, relative to the snapshots that must then be taken again. */
  #beginBatch(position: CommandPosition): void {
    const callBytes = this.#records.length - this.#snapshotBytes + FRAME_BYTES * this.#frames.length
    const isLarge = callBytes > Math.min(CALL_BYTES_MIN + 2 * this.#snapshotCost, CALL_BYTES_MAX)
    const isOld = position.nowMs - this.#startedMs > AGE_MS_MIN + this.#snapshotCost / SNAPSHOT_BYTES_PER_MS
    if (isLarge || isOld) this.clear()
    if (this.#frames.length === 0) this.#startedMs = position.nowMs
    this.#batch = position
    this.#batchSeq = position.seq
    this.#batchFrame = this.#frames.length
  }

  #frameOf(method: CalledMethod, position: CommandPosition): number {
    const frames = this.#frames
    for (let i = frames.length - 1; i >= this.#batchFrame; i--) {
      const frame = frames[i] as Frame // the index is in bounds
      if (frame.method === method && frame.position.hasOpenRuns === position.hasOpenRuns) return i
    }
    return frames.push({ method, position: { ...position } }) - 1
  }

  #snapshot(resident: ResidentActor): void {
    const [records, mark] = [this.#records, resident.lastCall]
    const start = records.length
    resident.lastCall = this.#firstAddress + start
    if (mark === JournalMark.New) return records.varint(Kind.New)
    try {
      records.varint(Kind.State)
      records.bytes(encodeState(resident.actor))
    } catch {
      // A checkpoint would repair this state. Until then, commands can observe that two fields share an object.
      records.truncate(start)
      records.varint(Kind.Clone)
      records.varint(this.#clones.push(cloneOf(resident.actor)) - 1)
    }
    if (mark === JournalMark.Broken) return
    this.#snapshotBytes += records.length - start
    this.#snapshotCost += records.length - start + SNAPSHOT_OVERHEAD_BYTES
  }

  #actorOf(definition: ActorDefinition, kind: number, reader: ByteReader): object {
    if (kind === Kind.New) return constructActor(definition)
    if (kind === Kind.State) return actorFromState(definition, reader.bytes())
    const fields = this.#clones[reader.varint()]
    return fields === undefined ? new FrozenActor(NO_SNAPSHOT) : actorFromFields(definition, { ...fields })
  }
}

/** The parts of a call that it shares with the other calls of its method in its batch, whose numbers follow their indexes. */
type Frame = Pick<ExecutedCall, "method" | "position">

/** A record's first number. For a call, it is `Call` plus the index of its frame. */
const Kind = { New: 0, State: 1, Clone: 2, Call: 3 } as const

const CAPACITY_BYTES = 4096
/** The estimated memory of a frame. */
const FRAME_BYTES = 512
const SNAPSHOT_OVERHEAD_BYTES = 64
const CALL_BYTES_MIN = 1024 * 1024
const CALL_BYTES_MAX = 32 * 1024 * 1024
/** The age limit bounds the time of a replay. It grows so that snapshots take about 1 % of the time. */
const AGE_MS_MIN = 2000
const SNAPSHOT_BYTES_PER_MS = 1000

// Replicas vote on this text. Change it only with `SEMANTICS_VERSION`.
const NO_SNAPSHOT =
  "a command overflowed the stack, and could not be undone because the state held a value that is not plain data"

function cloneOf(actor: object): object | undefined {
  try {
    return structuredClone({ ...actor })
  } catch {
    return undefined // such as a function, for which the next checkpoint would freeze the actor too
  }
}
