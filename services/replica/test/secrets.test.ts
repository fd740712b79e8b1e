import { mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { afterAll, describe, expect, it } from "vitest"
import { readSecret, secretFilterOf } from "../src/secrets.ts"

const folder = mkdtempSync(join(tmpdir(), "lockstep-secrets-"))
afterAll(() => rmSync(folder, { recursive: true }))

function read(contents: string | Buffer): string {
  writeFileSync(join(folder, "A.secret"), contents)
  return readSecret(join(folder, "A.secret"))
}

describe("a secret's file", () => {
  it.each([" a\nü", " a\nü\n", "\uFEFF a\nü\r\n", Buffer.from("\uFEFF a\nü\r\n", "utf16le")])(
    "loses only its byte-order mark and its final line break (%#)",
    (contents) => expect(read(contents)).toBe(" a\nü"),
  )

  it.each([
    ["is empty", "\n"],
    ["is not text", "abc\0d"],
    ["has 70000 bytes", "a".repeat(70_000)],
  ])("is refused if it %s", (problem, contents) => expect(() => read(contents)).toThrow(problem))
})

it.each([
  ['key a"b/c$&d.e', "key [secret A]"],
  [JSON.stringify(['a"b/c$&d.e']), '["[secret A]"]'],
  [`?key=${encodeURIComponent('a"b/c$&d.e')}`, "?key=[secret A]"],
  ["db://app:open-sesame@db.example refused open-sesame", "[secret URL] refused [secret URL]"],
  ["'first line' + 'second line'", "'[secret PEM]' + '[secret PEM]'"],
  ["pin 1234, seq 51234 and 12345", "pin [secret PIN], seq 51234 and 12345"],
  [
    '{"time":"","seq":1234,"error":"pin:\\n1234"}\n',
    '{"time":"","seq":1234,"error":"pin:\\n[secret PIN]"}\n',
  ],
  ["the password a+b is wrong", "the password [secret SHORT] is wrong"],
])("a log shows %s as %s", (text, shown) => {
  const secrets = {
    A: 'a"b/c$&d.e',
    URL: "db://app:open-sesame@db.example",
    PEM: "first line\nsecond line",
    PIN: "1234",
    SHORT: "db://app:a+b@db.example",
    WORD: "secret",
  }
  expect(secretFilterOf(secrets)(text)).toBe(shown)
})
