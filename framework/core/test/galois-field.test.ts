import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import {
  addScaledBytes,
  inverse,
  invertMatrix,
  type Matrix,
  multiply,
  multiplyMatrices,
  power,
} from "../src/galois-field.ts"
import { runs } from "./runs.ts"

const ELEMENTS = Array.from({ length: 256 }, (_, element) => element)

describe("GF(256)", () => {
  it("multiplies like polynomials modulo x⁸ + x⁴ + x³ + x² + 1", () => {
    const offending = ELEMENTS.flatMap((a) =>
      ELEMENTS.filter((b) => multiply(a, b) !== productOfPolynomials(a, b)).map((b) => [a, b]),
    )
    expect(offending).toEqual([])
  })

  // Vectors from the tests of Backblaze's library.
  it.for([
    [3, 4, 12],
    [7, 7, 21],
    [23, 45, 41],
  ] as const)("multiplies %i by %i to give %i", ([a, b, product]) => {
    expect(multiply(a, b)).toBe(product)
  })

  // Vectors from the tests of Backblaze's library.
  it.for([
    [2, 2, 4],
    [5, 20, 235],
    [13, 7, 43],
  ] as const)("raises %i to the power of %i to give %i", ([a, exponent, result]) => {
    expect(power(a, exponent)).toBe(result)
  })

  it("has an inverse for every non-zero element", () => {
    const [zero, ...others] = ELEMENTS
    for (const element of others) {
      expect(multiply(element, inverse(element))).toBe(1)
      expect(inverse(inverse(element))).toBe(element)
    }
    expect(() => inverse(zero ?? 0)).toThrow(RangeError)
  })

  it("computes powers as repeated products, with 0⁰ = 1", () => {
    const offending: Array<unknown> = []
    for (const element of ELEMENTS) {
      let expected = 1
      for (let exponent = 0; exponent < 300; exponent++) {
        if (power(element, exponent) !== expected) offending.push([element, exponent])
        expected = multiply(expected, element)
      }
    }
    expect(offending).toEqual([])
  })

  it("has 2 as a generator of all non-zero elements", () => {
    expect(new Set(ELEMENTS.slice(1).map((exponent) => power(2, exponent))).size).toBe(255)
  })

  it("adds the products of a whole byte array", async () => {
    const bytes = fc.uint8Array({ minLength: 17, maxLength: 17 })
    const law = fc.property(bytes, bytes, fc.nat(255), (target, source, factor) => {
      const sum = Uint8Array.from(target)
      addScaledBytes(sum, factor, source)
      expect([...sum]).toEqual([...target].map((byte, i) => byte ^ multiply(factor, source[i] ?? 0)))
    })
    await fc.assert(law)
  })
})

describe("a matrix over GF(256)", () => {
  // Vectors from the tests of Backblaze's library.
  it.for([
    [
      [
        [56, 23, 98],
        [3, 100, 200],
        [45, 201, 123],
      ],
      [
        [175, 133, 33],
        [130, 13, 245],
        [112, 35, 126],
      ],
    ],
    [
      [
        [1, 0, 0, 0, 0],
        [0, 1, 0, 0, 0],
        [0, 0, 0, 1, 0],
        [0, 0, 0, 0, 1],
        [7, 7, 6, 6, 1],
      ],
      [
        [1, 0, 0, 0, 0],
        [0, 1, 0, 0, 0],
        [123, 123, 1, 122, 122],
        [0, 0, 1, 0, 0],
        [0, 0, 0, 1, 0],
      ],
    ],
  ])("has the same inverse as in other libraries", ([matrix = [], inverted]) => {
    expect(plain(invertMatrix(rows(matrix)))).toEqual(inverted)
  })

  it("gives the identity when multiplied by its inverse on either side", async () => {
    const matrices = fc
      .integer({ min: 1, max: 6 })
      .chain((size) =>
        fc.array(fc.uint8Array({ minLength: size, maxLength: size }), { minLength: size, maxLength: size }),
      )
    const law = fc.property(matrices, (matrix) => {
      const inverted = inverseOf(matrix)
      fc.pre(inverted !== undefined)
      const identity = matrix.map((_, i) => matrix.map((__, j) => (i === j ? 1 : 0)))
      expect(plain(multiplyMatrices(matrix, inverted))).toEqual(identity)
      expect(plain(multiplyMatrices(inverted, matrix))).toEqual(identity)
    })
    await fc.assert(law, { numRuns: runs(500) })
  })

  it("with linearly dependent rows has no inverse", () => {
    expect(() =>
      invertMatrix(
        rows([
          [1, 2],
          [2, multiply(2, 2)],
        ]),
      ),
    ).toThrow("cannot invert the erasure-code matrix, because the matrix is singular")
  })
})

/** Reference multiplication: shift and add, and subtract the field polynomial when the degree reaches 8. */
function productOfPolynomials(a: number, b: number): number {
  let product = 0
  for (let bit = 7; bit >= 0; bit--) {
    product <<= 1
    if (product & 0x100) product ^= 0x11d
    if (b & (1 << bit)) product ^= a
  }
  return product
}

function inverseOf(matrix: Matrix): Matrix | undefined {
  try {
    return invertMatrix(matrix)
  } catch (error) {
    if (error instanceof RangeError) return undefined
    throw error
  }
}

function rows(matrix: ReadonlyArray<ReadonlyArray<number>>): Matrix {
  return matrix.map((row) => Uint8Array.from(row))
}

function plain(matrix: Matrix): ReadonlyArray<ReadonlyArray<number>> {
  return matrix.map((row) => [...row])
}
