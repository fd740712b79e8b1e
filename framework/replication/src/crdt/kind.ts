/**
 * What can stand in a place of a document. A kind is a part of the place's name: where two versions of a class have different types under one name, each
 * has its own there, and neither reads what the other wrote. Part of the format: never renumber.
 */
export const Kind = {
  /** Adds up what was added: PNCounter. */
  Counter: 0,
  /** Is there as long as anything made it and was not removed: EWFlag, and an element of an ORSet. */
  Flag: 1,
  /** The latest assignment counts: LWWRegister, and a field under `lastWriteWins()`. */
  LastWrite: 2,
  /** All assignments count that did not see each other: MVRegister. */
  MultiValue: 3,
  /** Places by their keys: ORMap, and an ORSet, whose elements are the keys. */
  Map: 4,
  /** Everything counts that was left there: updates of a document that joins them by rules of its own, such as those of Yjs. */
  Updates: 5,
} as const

export type Kind = (typeof Kind)[keyof typeof Kind]
/** A kind of place that holds values itself. */
export type LeafKind = Exclude<Kind, typeof Kind.Map>

export function isKind(value: number): value is Kind {
  return value <= Kind.Updates
}
