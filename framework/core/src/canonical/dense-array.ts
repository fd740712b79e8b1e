/** Returns an item's getter. That is four times as fast as the item's descriptor. */
export const lookUpGetter: (this: object, index: number) => unknown = Reflect.get(
  Object.prototype,
  "__lookupGetter__",
)

/** For a shorter array, descriptors are as fast. */
const LENGTH_MIN = 8

/**
 * Returns the items of an extensible array that has only ordinary ones, and no other property. May return undefined for
 * any array. Runs no user code, and leaves the array as it was. The array must not be a proxy.
 *
 * The engine is slow to describe an item, so this function tries what an ordinary one allows.
 */
export function ordinaryItemsOf(array: Array<unknown>): ReadonlyArray<unknown> | undefined {
  const { length } = array
  if (length < LENGTH_MIN || Object.getPrototypeOf(array) !== Array.prototype || !Object.isExtensible(array))
    return undefined
  const keys = Object.keys(array)
  if (keys.length !== length || keys[length - 1] !== String(length - 1)) return undefined
  const items: Array<unknown> = []
  try {
    for (let i = 0; i < length; i++) {
      const item = lookUpGetter.call(array, i) === undefined ? array[i] : undefined
      if (item === undefined) return undefined // perhaps an accessor
      items[i] = array[i] = item // throws unless it is writable
    }
    array.length = 0 // throws at an item that is not configurable
    return Reflect.ownKeys(array).length === 1 ? items : undefined
  } catch {
    return undefined
  } finally {
    for (let i = array.length; i < length; i++) array[i] = items[i]
  }
}
