import { writeFileSync } from "node:fs"
import { join } from "node:path"
import { expect, it } from "vitest"
import { encodeJsonFile, readJsonFile } from "../../src/storage/json-file.ts"
import { temporaryFolder } from "./filled-store.ts"

const FIELDS = { log: { seq: 17, chain: "9f2c" } }

it("a JSON file with a flipped bit never yields another value for a field", () => {
  const [file, bytes] = [join(temporaryFolder(), "file"), Buffer.from(encodeJsonFile(FIELDS))]
  for (let bit = 0; bit < 8 * bytes.length; bit++) {
    writeFileSync(
      file,
      bytes.map((byte, at) => (at === bit >> 3 ? byte ^ (1 << (bit & 7)) : byte)),
    )
    expect(readJsonFile(file) ?? FIELDS).toMatchObject(FIELDS)
  }
})

it("a JSON file is read with a checksum, and without one as earlier versions wrote it", () => {
  const file = join(temporaryFolder(), "file")
  expect(readJsonFile(file)).toBeUndefined()
  for (const text of [encodeJsonFile(FIELDS), JSON.stringify(FIELDS)]) {
    writeFileSync(file, text)
    expect(readJsonFile(file)).toEqual(FIELDS)
  }
})
