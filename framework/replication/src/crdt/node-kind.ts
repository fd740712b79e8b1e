/**
 * The types of node in a CRDT document. The kind is part of a node's name, so two versions of a class that
 * give a field different types use separate nodes and never read each other's data. Part of the storage
 * format: never renumber.
 */
export const NodeKind = {
  /** The sum of all increments. Used by PNCounter. */
  Counter: 0,
  /**
   * A boolean node that is true as long as at least one write to it has not been removed. Used by EWFlag and
   * for ORSet elements.
   */
  Flag: 1,
  /** The latest assignment wins. Used by LWWRegister and for fields under `lastWriteWins()`. */
  LastWrite: 2,
  /** All concurrent assignments are kept. Used by MVRegister. */
  MultiValue: 3,
  /** Child nodes by key. Used by ORMap and by ORSet, whose elements are the keys. */
  Map: 4,
  /**
   * A node that keeps every update as opaque bytes, for a library that merges the updates itself. Used by
   * YDoc, which passes them to Yjs. Inside a map, where no YDoc can be, it lists a counter's assignments.
   */
  Updates: 5,
} as const

export type NodeKind = (typeof NodeKind)[keyof typeof NodeKind]
/** Any node kind that holds values rather than child nodes. */
export type LeafKind = Exclude<NodeKind, typeof NodeKind.Map>

export function isNodeKind(value: number): value is NodeKind {
  return value <= NodeKind.Updates
}
