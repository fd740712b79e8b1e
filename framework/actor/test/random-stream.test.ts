import { expect, it } from "vitest"
import { RandomStream } from "../src/random-stream.ts"

function drawn(secret: string | undefined): ReadonlyArray<unknown> {
  const stream = new RandomStream(secret, "log/1/0")
  const uuids = Array.from({ length: 9 }, () => stream.uuid())
  return [uuids[0], uuids[8], stream.real()]
}

// Replicas of all versions vote on these values. Never change them.

it("draws the values of earlier execution rules without a secret", () => {
  expect(drawn(undefined)).toEqual([
    "239a7570-e398-4ce0-8c51-04c3d5113a40",
    "a0182d06-5b2b-4a6b-b8a8-a0f94844d03f",
    0.710795050427567,
  ])
})

it("draws from SHAKE256 with a secret, also beyond the first block", () => {
  expect(drawn("secret")).toEqual([
    "a799ebf6-254e-4bfa-9caa-72077c0ee660",
    "a9f64533-2de2-4c3a-9879-8c91f60f31a3",
    0.7796875887838011,
  ])
})
