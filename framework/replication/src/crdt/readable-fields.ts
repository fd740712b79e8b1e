import { fromByteString } from "./byte-string.ts"
import { COUNTER_RESETS, resetsOf, totalOf } from "./counter-reset.ts"
import type { CrdtDocument } from "./document.ts"
import { DocumentDraft, NodeRef } from "./draft.ts"
import { latestAssignmentOf } from "./leaf-node.ts"
import { nodeKeyOf, nodeKindOf } from "./map-node.ts"
import { NodeKind } from "./node-kind.ts"

/**
 * @internal Returns the values that an actor would read from its written fields, without constructing the actor.
 * A counter becomes a number, an `ORSet` a Set, an `ORMap` a Map, and an `MVRegister` an array.
 */
export function readableFieldsOf(document: CrdtDocument): ReadonlyArray<readonly [string, unknown]> {
  return fieldsOf(document, Reflect.get(globalThis, UPDATES_READER)).filter(
    ([, value]) => value !== undefined,
  )
}

/** @internal Like {@link readableFieldsOf}, but loses nothing that an import needs: a `YDoc` stays a list of updates. */
export function exportedFieldsOf(document: CrdtDocument): ReadonlyArray<readonly [string, unknown]> {
  return fieldsOf(document, undefined)
}

function fieldsOf(
  { fields }: CrdtDocument,
  read: UpdatesReader | undefined,
): ReadonlyArray<readonly [string, unknown]> {
  const draft = new DocumentDraft(fields)
  const counters = resetsOf(fields)
    .entries()
    .filter(([name]) => nodeKindOf(name) === NodeKind.Counter)
  return [...new Set([...fields.entries(), ...counters].map(([name]) => name))]
    .filter((name) => name !== COUNTER_RESETS)
    .map((name) => [nodeKeyOf(name) as string, valueOf(new NodeRef(draft, name), read)] as const) // a field name
    .toSorted(([a], [b]) => (a < b ? -1 : 1))
}

type UpdatesReader = (updates: ReadonlyArray<Uint8Array>) => unknown

/** A global symbol, because the classes may use another copy of the package than the replica does. */
const UPDATES_READER = Symbol.for("lockstep/updates-reader")

/** Registers the function that turns the updates of a `YDoc` into plain data. Only `lockstep/yjs` imports Yjs. */
export function registerUpdatesReader(read: UpdatesReader): void {
  Object.defineProperty(globalThis, UPDATES_READER, { value: read, configurable: true })
}

function valueOf(ref: NodeRef, read?: UpdatesReader): unknown {
  switch (nodeKindOf(ref.name)) {
    case NodeKind.Counter: {
      const total = totalOf(ref)
      return Number.isSafeInteger(Number(total)) ? Number(total) : total
    }
    case NodeKind.Flag:
      return true
    case NodeKind.LastWrite: {
      const latest = latestAssignmentOf(ref.leaf.all)
      return latest && fromByteString(String(latest.value))
    }
    case NodeKind.MultiValue:
      return [...new Set(ref.leaf.all.map(({ value }) => String(value)))]
        .toSorted()
        .map((text) => fromByteString(text))
    case NodeKind.Map: {
      const names = ref.places
        .entries()
        .map(([name]) => name)
        .filter((name) => nodeKindOf(name) !== NodeKind.Updates) // the assignments of counters
      return names.every((name) => nodeKindOf(name) === NodeKind.Flag)
        ? new Set(names.map(nodeKeyOf))
        : new Map(names.map((name) => [nodeKeyOf(name), valueOf(ref.child(name))]))
    }
    case NodeKind.Updates: {
      const updates = ref.leaf.all.map(({ value }) => fromByteString(String(value)) as Uint8Array) // stored as bytes
      return read === undefined ? updates : read(updates)
    }
  }
}
