// Arithmetic in GF(2⁸), with the polynomial x⁸ + x⁴ + x³ + x² + 1 (0x11D) and generator 2. Addition is XOR.

/** A matrix over GF(2⁸), as rows of equal length. */
export type Matrix = ReadonlyArray<Uint8Array>

/** Multiplies two elements of GF(2⁸). */
export function multiply(a: number, b: number): number {
  return PRODUCTS[(a << 8) | b] as number // 256 rows of 256
}

/** Returns the multiplicative inverse in GF(2⁸). Throws RangeError for zero. */
export function inverse(a: number): number {
  if (a === 0) throw new RangeError("zero has no multiplicative inverse in GF(2⁸)")
  return EXPONENTIALS[255 - (LOGARITHMS[a] as number)] as number // 255 is the order of the generator
}

/** Raises `a` to `exponent` in GF(2⁸). 0⁰ is 1. */
export function power(a: number, exponent: number): number {
  if (exponent === 0) return 1
  return a === 0 ? 0 : (EXPONENTIALS[((LOGARITHMS[a] as number) * exponent) % 255] as number) // below 255
}

/** Adds `factor` × `source` to `target`, byte by byte. This is the hot loop of erasure coding. */
export function addScaledBytes(target: Uint8Array, factor: number, source: Uint8Array): void {
  if (factor === 0) return
  // One row of the table fits in the L1 cache.
  const row = PRODUCTS.subarray(factor << 8, (factor + 1) << 8)
  // No masking is needed: byte arrays keep every value below 256.
  for (let i = 0; i < source.length; i++)
    target[i] = (target[i] as number) ^ (row[source[i] as number] as number) // the arrays have equal lengths
}

/** Multiplies two matrices over GF(2⁸). */
export function multiplyMatrices(left: Matrix, right: Matrix): Matrix {
  return left.map((row) => {
    const product = new Uint8Array(right[0]?.length ?? 0)
    for (const [i, factor] of row.entries()) addScaledBytes(product, factor, right[i] ?? product)
    return product
  })
}

/** Inverts a square matrix by Gauss–Jordan elimination. Throws RangeError if it is singular. */
export function invertMatrix(matrix: Matrix): Matrix {
  const size = matrix.length
  const work = matrix.map((row, i) => {
    const wide: Uint8Array = new Uint8Array(2 * size)
    wide.set(row)
    wide[size + i] = 1
    return wide
  })
  for (let column = 0; column < size; column++) {
    const at = work.findIndex((row, i) => i >= column && row[column] !== 0)
    const pivot = work[at]
    if (pivot === undefined)
      throw new RangeError("cannot invert the erasure-code matrix, because the matrix is singular")
    work[at] = work[column] as Uint8Array // column < size
    const scale = inverse(pivot[column] as number) // the pivot is non-zero
    const scaled = pivot.map((element) => multiply(element, scale))
    work[column] = scaled
    for (const row of work) if (row !== scaled) addScaledBytes(row, row[column] ?? 0, scaled)
  }
  return work.map((row) => row.subarray(size))
}

const EXPONENTIALS = new Uint8Array(256)
const LOGARITHMS = new Uint8Array(256)
for (let i = 0, element = 1; i < 255; i++) {
  EXPONENTIALS[i] = element
  LOGARITHMS[element] = i
  element = (element << 1) ^ (element & 0x80 ? 0x11d : 0)
}
EXPONENTIALS[255] = 1

/** The multiplication table (64 KiB). A code uses one row per coefficient. */
const PRODUCTS = new Uint8Array(256 * 256)
for (let a = 1; a < 256; a++)
  for (let b = 1; b < 256; b++)
    PRODUCTS[(a << 8) | b] = EXPONENTIALS[((LOGARITHMS[a] ?? 0) + (LOGARITHMS[b] ?? 0)) % 255] ?? 0
