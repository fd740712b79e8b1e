import { generateKeyPairSync } from "node:crypto"
import { describe, expect, it } from "vitest"
import {
  ClientId,
  encodeVoteRequest,
  issueCredential,
  publicKeyOf,
  ReplicaId,
  SessionId,
  MessageSigner,
  MessageVerifier,
} from "../src/index.ts"

const newKey = () => generateKeyPairSync("ed25519").privateKey
const authority = newKey()
const verifier = new MessageVerifier({ logId: "log", authority: publicKeyOf(authority) })
const PAYLOAD = Buffer.from("payload")
const SOURCES = {
  operator: "operator",
  "replica-a": "replica.a",
  "caller-a": "client.a--1",
  "caller-a-": "client.a---1",
  "caller-a--b": "client.a--b--1",
}

function signer(holder: string, { logId = "log", by = authority } = {}): MessageSigner {
  const key = newKey()
  return new MessageSigner(logId, key, issueCredential(by, holder, key))
}

describe("a signed entry", () => {
  it.each(Object.entries(SOURCES))("from %s is valid only for the source %s", (holder, own) => {
    const sources = [...Object.values(SOURCES), "client.a", "operator.a", ""]
    const taken = sources.filter((source) =>
      PAYLOAD.equals(verifier.verifyEntry(source, signer(holder).signEntry(source, PAYLOAD))),
    )
    expect(taken).toEqual([own])
  })

  it("of the operator's client is valid only with the operator's key", () => {
    const source = "client._operator--1"
    const taken = [...Object.keys(SOURCES), "caller-_operator"].filter((holder) =>
      PAYLOAD.equals(verifier.verifyEntry(source, signer(holder).signEntry(source, PAYLOAD))),
    )
    expect(taken).toEqual(["operator"])
  })

  it("is invalid if any byte changes or it is truncated", () => {
    const bytes = signer("operator").signEntry("operator", PAYLOAD)
    expect(verifier.verifyEntry("operator", bytes)).toEqual(PAYLOAD)
    for (const [at, byte] of bytes.entries()) {
      expect(verifier.verifyEntry("operator", bytes.with(at, byte ^ 1))).toHaveLength(0)
      expect(verifier.verifyEntry("operator", bytes.subarray(0, at))).toHaveLength(0)
    }
  })

  it.each(
    Object.entries({
      log: signer("caller-a", { logId: "other" }).signEntry("client.a--1", PAYLOAD),
      authority: signer("caller-a", { by: newKey() }).signEntry("client.a--1", PAYLOAD),
      client: signer("caller-a").signEntry("client.a--2", PAYLOAD),
    }),
  )("signed for another %s is invalid", (_, bytes) => {
    expect(verifier.verifyEntry("client.a--1", bytes)).toHaveLength(0)
  })
})

describe("a signed request", () => {
  it("is valid only at the addressed replica and for the signer's own client id", () => {
    const [r0, r1] = [ReplicaId("r0"), ReplicaId("r1")]
    const ask = encodeVoteRequest({
      client: ClientId("a--1"),
      session: SessionId(1),
      number: 1,
      wants: "vote",
    })
    expect(verifier.verifyRequest(r0, signer("caller-a").signRequest(r0, ask))).toEqual(ask)
    expect(verifier.verifyRequest(r1, signer("caller-a").signRequest(r0, ask))).toHaveLength(0)
    expect(verifier.verifyRequest(r0, signer("caller-b").signRequest(r0, ask))).toHaveLength(0)
    expect(verifier.verifyRequest(r0, signer("caller-a").signRequest(r0, PAYLOAD))).toHaveLength(0)
  })
})
