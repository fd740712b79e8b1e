import { expect, it } from "vitest"
import { ContainerGuard } from "../../src/storage/garbage.ts"

/** Returns the resident sizes at which the guard collects, if a collection leaves `liveBytes`. */
function collectionsAt(sizes: Array<number>, { containerBytes = 512, liveBytes = 0 }): Array<number> {
  const guard = new ContainerGuard(containerBytes)
  return sizes.filter((size) => {
    let isCollected = false
    guard.check(
      () => (isCollected ? Math.min(size, liveBytes) : size),
      () => (isCollected = true),
    )
    return isCollected
  })
}

it("collects whenever the process nears its container's limit", () => {
  expect(collectionsAt([100, 400, 420, 350, 430], { liveBytes: 300 })).toEqual([420, 430])
})

it("repeats a collection that has freed nothing only after the process has grown", () => {
  expect(collectionsAt([450, 455, 460, 470, 470, 300, 420], { liveBytes: 500 })).toEqual([450, 470, 420])
})

it.each([0, 2 ** 64])("never collects without a container, whose limit is then %d", (containerBytes) => {
  expect(collectionsAt([2 ** 20, 2 ** 40], { containerBytes })).toEqual([])
})
