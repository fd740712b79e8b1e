import { defineActor } from "@lockstep/actor"
import { ByteReader, ByteWriter, ReplicaId } from "@lockstep/core"
import {
  crdtFieldsAdapter,
  CrdtDocument,
  HybridClock,
  VersionVector,
  WriterId,
} from "@lockstep/replication/crdt"
import { Command, crdt, LWWRegister, multiMaster, ORMap, Query, Replicated } from "lockstep"
import { LoroDoc } from "loro-crdt"
import * as Yjs from "yjs"

/** One replica of a CRDT map. Each change returns an update that the other replicas must apply in order. */
export interface Merging {
  /** Sets all these keys to the value in one change. */
  write(keys: ReadonlyArray<string>, value: number): Uint8Array
  remove(keys: ReadonlyArray<string>): Uint8Array
  receive(update: Uint8Array): void
  read(key: string): unknown
  /** Returns the encoded state that the replica must persist. */
  state(): Uint8Array
}

/** The sizes for a map that three replicas write. */
export interface CrdtSizes {
  /** The size of the update when a tenth of the keys change. */
  readonly changedBytes: number
  /** The state per key after ten overwrites. */
  readonly keyBytes: number
  /** The state per key after its removal. */
  readonly removedBytes: number
}

const OVERWRITES = 10

/** Measures the sizes. Throws if a replica does not read the last write. */
export function measureSize(keys: ReadonlyArray<string>, replicas: ReadonlyArray<Merging>): CrdtSizes {
  let turn = 0
  /** Makes a change at the next replica in turn, and delivers it to the others. */
  const change = (make: (replica: Merging) => Uint8Array): number => {
    const writer = replicas[turn++ % replicas.length]
    if (writer === undefined) throw new Error("there are no replicas")
    const update = make(writer)
    for (const replica of replicas) if (replica !== writer) replica.receive(update)
    return update.length
  }
  const check = (key: string, value: number | undefined): void => {
    const read = replicas.map((replica) => replica.read(key))
    if (read.some((other) => other !== value)) throw new Error(`${key} is ${read.join(", ")}, not ${value}`)
  }
  const bytesOf = (): number => Math.max(...replicas.map((replica) => replica.state().length)) / keys.length
  for (let value = 0; value <= OVERWRITES; value++) change((replica) => replica.write(keys, value))
  const keyBytes = bytesOf()
  const changed = keys.filter((_, i) => i % 10 === 0)
  const changedBytes = change((replica) => replica.write(changed, OVERWRITES + 1))
  check(keys[0] ?? "", OVERWRITES + 1)
  check(keys[1] ?? "", OVERWRITES)
  change((replica) => replica.remove(keys))
  check(keys[0] ?? "", undefined)
  return { changedBytes, keyBytes, removedBytes: bytesOf() }
}

@Replicated({ name: "bench/Registers", version: 1, mode: multiMaster({ conflicts: crdt() }) })
class Registers {
  readonly all = new ORMap<string, LWWRegister<number>>(() => new LWWRegister())

  @Command()
  write(keys: ReadonlyArray<string>, value: number): void {
    for (const key of keys) this.all.at(key).set(value)
  }

  @Command()
  remove(keys: ReadonlyArray<string>): void {
    for (const key of keys) this.all.remove(key)
  }

  @Query()
  read(key: string): number | undefined {
    return this.all.get(key)?.value
  }
}

const definition = defineActor(Registers)

/** Handles an actor as a `multiMaster` replica does, except that updates omit the caller and the outcome. */
export class LockstepMap implements Merging {
  readonly #document = CrdtDocument.empty()
  readonly #seen = new VersionVector()
  readonly #writer: WriterId
  readonly #clock: HybridClock

  constructor(name: string) {
    this.#writer = WriterId(ReplicaId(name), "a")
    this.#clock = new HybridClock(this.#writer)
  }

  write(keys: ReadonlyArray<string>, value: number): Uint8Array {
    return this.#run((actor) => actor.write(keys, value))
  }

  remove(keys: ReadonlyArray<string>): Uint8Array {
    return this.#run((actor) => actor.remove(keys))
  }

  receive(update: Uint8Array): void {
    const reader = new ByteReader(update)
    const dot = { writer: reader.string() as WriterId, seq: reader.varint() } // written by #run
    const stamp = { writer: dot.writer, ms: reader.varint(), count: reader.varint() }
    const after = VersionVector.decode(reader)
    this.#document.apply(reader.raw(reader.remaining), { dot, stamp, after })
    this.#seen.advance(dot)
    this.#clock.observe(stamp)
  }

  read(key: string): unknown {
    return this.#wake().read(key)
  }

  state(): Uint8Array {
    return this.#document.isEmpty ? new Uint8Array() : this.#document.encode()
  }

  #wake(): Registers {
    return crdtFieldsAdapter.activate(definition, this.#document.encode()) as Registers // the definition is of this class
  }

  #run(command: (actor: Registers) => void): Uint8Array {
    const actor = this.#wake()
    command(actor)
    const operations = crdtFieldsAdapter.changesOf(actor)
    if (!(operations instanceof Uint8Array)) throw operations ?? new Error("nothing was changed")
    const { ms, count } = this.#clock.tick(Date.now())
    const writer = new ByteWriter(operations.length + 100)
    writer.string(this.#writer)
    writer.varint(this.#seen.last(this.#writer) + 1)
    writer.varint(ms)
    writer.varint(count)
    this.#seen.encode(writer)
    writer.raw(operations)
    const update = writer.take()
    this.receive(update)
    return update
  }
}

/** Uses Yjs's V2 encoding, which is much smaller than V1. */
export class YjsMap implements Merging {
  readonly #doc = new Yjs.Doc()
  readonly #map = this.#doc.getMap("all")

  write(keys: ReadonlyArray<string>, value: number): Uint8Array {
    return this.#run(() => keys.forEach((key) => this.#map.set(key, value)))
  }

  remove(keys: ReadonlyArray<string>): Uint8Array {
    return this.#run(() => keys.forEach((key) => this.#map.delete(key)))
  }

  receive(update: Uint8Array): void {
    Yjs.applyUpdateV2(this.#doc, update)
  }

  read(key: string): unknown {
    return this.#map.get(key)
  }

  state(): Uint8Array {
    return Yjs.encodeStateAsUpdateV2(this.#doc)
  }

  #run(change: () => void): Uint8Array {
    let made: Uint8Array = new Uint8Array()
    this.#doc.once("updateV2", (update: Uint8Array) => (made = update))
    this.#doc.transact(change)
    return made
  }
}

export class LoroMap implements Merging {
  readonly #doc = new LoroDoc()
  readonly #map = this.#doc.getMap("all")

  write(keys: ReadonlyArray<string>, value: number): Uint8Array {
    return this.#run(() => keys.forEach((key) => this.#map.set(key, value)))
  }

  remove(keys: ReadonlyArray<string>): Uint8Array {
    return this.#run(() => keys.forEach((key) => this.#map.delete(key)))
  }

  receive(update: Uint8Array): void {
    this.#doc.import(update)
  }

  read(key: string): unknown {
    return this.#map.get(key)
  }

  /** A shallow snapshot, without the history. */
  state(): Uint8Array {
    return this.#doc.export({ mode: "shallow-snapshot", frontiers: this.#doc.frontiers() })
  }

  #run(change: () => void): Uint8Array {
    const from = this.#doc.version()
    change()
    this.#doc.commit()
    return this.#doc.export({ mode: "update", from })
  }
}
