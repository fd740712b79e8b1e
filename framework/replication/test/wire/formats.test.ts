import {
  ClientId,
  decodeVote,
  type Digest,
  encodeVote,
  Epoch,
  Malformed,
  ReplicaId,
  SessionId,
} from "@lockstep/core"
import { clientIdOfRequest } from "../../../core/src/vote-request.ts"
import { describe, expect, it } from "vitest"
import { type Codec, decode, encode } from "@lockstep/core/codec"
import { hasSlowMark, SLOW_MARK } from "../../src/client/replies.ts"
import { VersionVector, WriterId } from "../../src/crdt/version.ts"
import { LeaderlessPeerMessage } from "../../src/modes/leaderless/message.ts"
import { LeaderlessCheckpointHeader, LeaderlessJournalRecord } from "../../src/modes/leaderless/record.ts"
import { LeaderlessReply, LeaderlessRequest } from "../../src/modes/leaderless/request.ts"
import { CausalHistory } from "../../src/modes/multi-master/causal-history.ts"
import {
  decodeCheckpointMergeEntry,
  encodeCheckpointMergeEntry,
} from "../../src/modes/multi-master/checkpoint-merge-entry.ts"
import * as mmMessage from "../../src/modes/multi-master/message.ts"
import * as mmRecord from "../../src/modes/multi-master/record.ts"
import * as mmRequest from "../../src/modes/multi-master/request.ts"
import * as mmSnapshot from "../../src/modes/multi-master/snapshot.ts"
import * as pbMessage from "../../src/modes/primary-backup/message.ts"
import * as pbRecord from "../../src/modes/primary-backup/record.ts"
import * as pbRequest from "../../src/modes/primary-backup/request.ts"
import { primaryBackupRulesOf } from "../../src/modes/primary-backup/rules.ts"
import * as pbSnapshot from "../../src/modes/primary-backup/snapshot.ts"
import { PRIMARY_BACKUP_ENTRIES, type TermEntry } from "../../src/modes/primary-backup/term-entry.ts"
import { TermTracker } from "../../src/modes/primary-backup/term-tracker.ts"
import { decodeCheckpointHeader, encodeCheckpointHeader } from "../../src/modes/state-machine/checkpoint.ts"
import { PaceMessage } from "../../src/replica/pace-monitor.ts"
import { actorRowId } from "../../src/storage/row.ts"

// Other releases read and write these bytes, so an expected value must never change. Add cases instead.

/**
 * Checks each value against its hex encoding in both directions, and that truncated or extended input is
 * Malformed. A space in the hex marks the start of an optional tail, which is exempt from that check.
 */
function pin<Value>(
  name: string,
  encodeValue: (value: Value) => Buffer,
  decodeValue: (bytes: Uint8Array) => NoInfer<Value> | undefined,
  cases: ReadonlyArray<readonly [value: NoInfer<Value>, hex: string]>,
): void {
  it.each(cases)(`${name} %#`, (value, hex) => {
    const [head = "", tail] = hex.split(" ")
    const bytes = Buffer.from(head + (tail ?? ""), "hex")
    expect(encodeValue(value).toString("hex")).toBe(bytes.toString("hex"))
    const decoded = decodeValue(bytes)
    expect(decoded).toStrictEqual(value)
    expect(decoded && encodeValue(decoded)).toEqual(bytes) // covers private fields, which equality ignores
    const invalid = Array.from({ length: head.length / 2 - 1 }, (_, last) => bytes.subarray(0, last + 1))
    if (tail === undefined) invalid.push(Buffer.concat([bytes, Buffer.of(0)]))
    for (const input of invalid) expect(() => decodeValue(input)).toThrow(Malformed)
  })
}

/** Also checks that the client's id stands where a signed group looks for the signer. */
function pinRequests<Value extends { readonly client: ClientId }>(
  codec: Codec<Value>,
  cases: ReadonlyArray<readonly [value: NoInfer<Value>, hex: string]>,
): void {
  pinCodec("request", codec, cases)
  it.each(cases)("request %# names its signer", (value) => {
    expect(clientIdOfRequest(encode(codec, value))).toBe(value.client)
  })
}

function pinCodec<Value>(
  name: string,
  codec: Codec<Value>,
  cases: ReadonlyArray<readonly [value: NoInfer<Value>, hex: string]>,
): void {
  pin(
    name,
    (value: Value) => encode(codec, value),
    (bytes) => decode(codec, bytes),
    cases,
  )
}

const [r0, r1, client] = [ReplicaId("r0"), ReplicaId("r1"), ClientId("c")]
const roster = { epoch: Epoch(2), voters: [r0], standbys: [r1] }
const [data, envelope] = [Buffer.of(0xda, 0x7a), Buffer.of(0xee, 0xee)]
const digestOf = (digit: string): Digest => digit.repeat(64) as Digest
const [chain, chainBefore, root] = [digestOf("a"), digestOf("b"), digestOf("c")]
const [CHAINS, ROOT] = ["61".repeat(64) + "62".repeat(64), "63".repeat(64)]
const rowOf = (type: string, key: string) => ({ type, key, id: actorRowId(type, key), bytes: data })
const rows = [rowOf("A", "x"), rowOf("A", "y"), rowOf("B", "x")]
const batch = { client, session: SessionId(3), number: 300, count: 4, settledBelow: 5, outcomes: data, rows }

describe("every mode but the state machine", () => {
  pinCodec("pace message", PaceMessage, [
    [{ _tag: "Question", delayMs: 400, isSlow: true }, "5900900301"],
    [{ _tag: "Answer", delayMs: 2, isSlow: false }, "59010200"],
  ])

  it("marks a slow replica's reply outside the statement, which is all that earlier clients read of it", () => {
    const [old, marked] = [undefined, SLOW_MARK].map((mark) =>
      decodeVote(Buffer.concat(encodeVote(r0, data, mark))),
    )
    expect([old, marked].map((reply) => reply && hasSlowMark(reply))).toEqual([false, true])
    expect(marked).toMatchObject({ statement: old?.statement, bytes: Buffer.of(1) })
  })
})

describe("state machine", () => {
  const schema = { number: 3, versions: new Map([["A", 4]]) }
  const header = { seq: 300, chain, chainBefore, timeNs: 1n, roster, schema, since: 5, root }
  const execution = { seq: 7, index: 8 }
  pin("checkpoint header", encodeCheckpointHeader, decodeCheckpointHeader, [
    [
      { ...header, builds: undefined },
      `43ac02${CHAINS}0000000000000001020102723001027231030101410405${ROOT}`,
    ],
    [
      { ...header, builds: undefined, code: root },
      `43ac02${CHAINS}0000000000000001020102723001027231030247${Buffer.from(`(code) ${root}`).toString("hex")}0101410405${ROOT}`,
    ],
    [
      { ...header, builds: data },
      `44ac02${CHAINS}000000000000000102010272300102723103010141040502da7a${ROOT}`,
    ],
    [
      {
        ...header,
        builds: undefined,
        rateLimits: { partitions: 2, limits: [{ caller: "b", perSecond: 3, burst: 4, credits: 5, atMs: 6 }] },
      },
      `45ac02${CHAINS}0000000000000001020102723001027231030101410405000201016203040506${ROOT}`,
    ],
    [
      {
        ...header,
        builds: undefined,
        rateLimits: undefined,
        stuck: {
          verdicts: {
            statements: [
              { replica: r0, incarnation: "i", execution, round: 1, isProven: true, voters: [r1], at: 9 },
            ],
            claims: [{ replica: r1, execution }],
            skipped: [execution],
            floor: 3,
          },
          gate: {
            anticipated: [execution],
            quarantine: [{ type: "A", key: "x", member: "m", strikes: 1, untilMs: 6 }],
          },
        },
      },
      `46ac02${CHAINS}00000000000000010201027230010272310301014104050000010272300169070801010102723109010272310708010708030107080101410178016d0107${ROOT}`,
    ],
  ])
})

describe("primary-backup", () => {
  const request = { client, term: 1, envelope }
  pinRequests(pbRequest.ClientRequest, [
    [{ _tag: "Execute", ...request, copy: 2 }, "510001630102 eeee"],
    [{ _tag: "LookUp", ...request }, "5101016301 eeee"],
    [{ _tag: "Read", ...request, maxStalenessMs: undefined, atLeast: 2 }, "51020163010002 eeee"],
    [{ _tag: "Read", ...request, maxStalenessMs: 0, atLeast: 2 }, "51020163010102 eeee"],
    [{ _tag: "Locate", client }, "51030163"],
    [{ _tag: "ExecuteAgain", ...request, copy: 2 }, "510401630102 eeee"],
    [{ _tag: "Withdraw", ...request }, "5105016301 eeee"],
  ])

  it("rounds a staleness bound up", () => {
    const bytes = encode(pbRequest.ClientRequest, {
      _tag: "Read",
      ...request,
      maxStalenessMs: 1.2,
      atLeast: 0,
    })
    expect(decode(pbRequest.ClientRequest, bytes)).toMatchObject({ maxStalenessMs: 2 })
  })

  const reply = { term: 1, number: 2 }
  const unknown = { number: undefined, primary: undefined, copy: undefined }
  pinCodec("reply", pbRequest.Reply, [
    [{ _tag: "Answered", ...reply, session: 4, count: 5, position: 6 }, "51000103040506"],
    [{ _tag: "Elsewhere", ...reply, primary: r0, untouched: true, copy: 4 }, "510101030272300105"],
    [{ _tag: "Elsewhere", term: 1, ...unknown, untouched: false }, "51010100000000"],
    [{ _tag: "Refused", ...reply, reason: "NotEnoughReplicas", detail: "d" }, "51020103000164"],
    [{ _tag: "Refused", ...reply, reason: "Overloaded", detail: "d" }, "51020103010164"],
    [{ _tag: "Unrecorded", ...reply }, "51030103"],
    [{ _tag: "Stale", ...reply }, "51040103"],
    [{ _tag: "Unstarted", ...reply }, "51050103"],
  ])

  function encodeMessage(message: pbMessage.PeerMessage): Buffer {
    if (message._tag === "Ship") return pbMessage.encodeReplicateRecordsMessage(message)
    if (message._tag === "Plea") return pbMessage.encodeCheckpointSearchRequest(message)
    if (message._tag === "Offer") return pbMessage.encodeCheckpointOffer(message)
    if (message._tag !== "Acknowledgement") return pbMessage.encodeLeaseMessage(message)
    return pbMessage.encodeAcknowledgement(message)
  }
  const spans = [{ term: 3, last: 4 }]
  const ship = { to: "t", incarnation: "i", term: 1, committed: 2, spans, first: 5, from: 6 }
  const acknowledgement = { incarnation: "i", term: 1, position: 2, received: 3, log: 4, clock: 0.5 }
  pin("peer message", encodeMessage, pbMessage.decodeMessage, [
    [
      { _tag: "Ship", ...ship, fresh: true, echo: 0.5, checkpoint: 0, records: [data] },
      "4d00017401690102013fe00000000000000103040501060102da7a",
    ],
    [
      { _tag: "Ship", ...ship, fresh: false, echo: -1, checkpoint: undefined, records: [] },
      "4d0001740169010200bff000000000000001030405000600",
    ],
    [{ _tag: "Acknowledgement", ...acknowledgement, leaving: true }, "4d010169010203043fe000000000000001"],
    [{ _tag: "Plea", firstSeq: 1 }, "4d0201"],
    [{ _tag: "Offer", checkpoint: 1, log: 2 }, "4d030102"],
    [{ _tag: "LeaseRequest", term: 1, number: 2, leaseMs: 3, clock: 0.5 }, "4d040102033fe0000000000000"],
    [{ _tag: "LeaseGrant", incarnation: "i", term: 1, echo: 0.5 }, "4d050169013fe0000000000000"],
  ])

  pin("record", pbRecord.encodeRecord, pbRecord.decodeRecord, [
    [
      { position: 1, term: 2, ...batch, traces: ["t"] },
      "530102016303ac02040501017402da7a03010141017802da7a00017902da7a010142017802da7a",
    ],
    [
      { position: 1, term: 2, ...batch, traces: [], rows: [{ ...rowOf("A", "x"), bytes: Buffer.of() }] },
      "540102016303ac0204050002da7a01010141017800",
    ],
    [
      pbRecord.internalRecord({ position: 1, term: 2, rows: [rowOf("lockstep/Outbox", "k")] }),
      "540102046e6f6e6500000000000001010f6c6f636b737465702f4f7574626f78016b02da7a",
    ],
    [
      { position: 1, term: 2, ...batch, traces: [], rows: [], deltas: [rowOf("A", "x")] },
      "550102016303ac0204050002da7a0001010141017802da7a",
    ],
    [
      pbRecord.internalRecord({ position: 1, term: 2, rows: [], split: Buffer.of(0xda, 0x7a) }),
      "560102046e6f6e650000000000000002da7a",
    ],
  ])

  const [primary, backup] = [
    { replica: r0, incarnation: "i" },
    { replica: r1, incarnation: "j" },
  ]
  const lease = { primary, term: 1, number: 2, leaseMs: 3, inSync: [primary, backup], acknowledgements: 0 }
  const renewal = {
    _tag: "Renewal",
    ...lease,
    committed: 5,
    horizon: 6,
    successor: undefined,
    logBelow: 7,
  } as const
  const candidacy = {
    _tag: "Candidacy",
    candidate: backup,
    term: 2,
    after: 2,
    lastTerm: 1,
    position: 8,
  } as const
  pin<TermEntry>(
    "log entry",
    (entry) =>
      entry._tag === "Renewal"
        ? PRIMARY_BACKUP_ENTRIES.encode("Renewal", entry)
        : PRIMARY_BACKUP_ENTRIES.encode("Candidacy", entry as typeof candidacy),
    (bytes) => PRIMARY_BACKUP_ENTRIES.decode(bytes),
    [
      [renewal, "4c050272300169010203020272300169027231016a0005060007"],
      [{ ...renewal, successor: r1 }, "4c050272300169010203020272300169027231016a00050602723107"],
      [{ ...candidacy, after: 3 }, "4c06027231016a02030108"],
    ],
  )

  const rules = primaryBackupRulesOf({ replication: "semi-synchronous" })
  const third = { replica: ReplicaId("r2"), incarnation: "k" }
  const newTerms = () => new TermTracker(rules, { ...roster, voters: [r0, r1, third.replica], standbys: [] })
  const electing = newTerms()
  electing.startAt({ ...renewal, inSync: [primary, backup, third], acknowledgements: 1 }, 9n)
  electing.candidacy(candidacy, 1n << 32n) // one of the two that an election needs
  const snapshot = { position: 1, spans, log: { seq: 2, chain, chainBefore, timeNs: 5n }, root }
  const encodeHeader = (terms: TermTracker) => pbSnapshot.encodeSnapshot(snapshot, terms)
  function decodeHeader(bytes: Uint8Array): TermTracker {
    const terms = newTerms()
    expect(pbSnapshot.decodeSnapshot(bytes, terms)).toStrictEqual(snapshot)
    return terms
  }
  pin("checkpoint header", encodeHeader, decodeHeader, [
    [
      newTerms(),
      `530101030402${CHAINS}0000000000000005${ROOT}020302723002723102723200000000030272300002723100027232000100000000000000000000000000000000000000000000 000000003b9aca00`,
    ],
    [
      electing,
      `530101030402${CHAINS}0000000000000005${ROOT}0203027230027231027232000101027230016902030272300169027231016a027232016b01050600000700000000002dc6c9000000010000000001027231016a02020108 00000000002dc6c0`,
    ],
  ])

  it.for([
    [{ hasOutbox: true }, 0x54],
    [{ hasSplit: true }, 0x55],
  ] as const)("marks the header of a checkpoint with %j by its first byte alone", ([contents, first]) => {
    const header = pbSnapshot.encodeSnapshot({ ...snapshot, ...contents }, electing)
    expect(header).toEqual(Buffer.concat([Buffer.of(first), encodeHeader(electing).subarray(1)]))
    expect(pbSnapshot.decodeSnapshot(header)).toStrictEqual({ ...snapshot, ...contents })
  })

  it("reads a checkpoint header without the trailing lease duration", () => {
    const terms = decodeHeader(encodeHeader(electing).subarray(0, -8))
    expect(terms.current).toStrictEqual(electing.current)
    expect(terms.isCandidate(backup)).toBe(true)
  })
})

describe("multi-master", () => {
  const [run, writer] = ["i", WriterId(r0, "w")]
  function vectorAt(seq: number): VersionVector {
    const vector = new VersionVector()
    vector.raise({ writer, seq })
    return vector
  }
  const seen = new CausalHistory()
  seen.advance({ writer, seq: 1 }, "h")
  seen.advance({ writer, seq: 2 }, run)

  pinRequests(mmRequest.ClientRequest, [
    [
      { _tag: "Execute", client, replica: r0, run, copy: 1, seen, envelope },
      "57000163027230016901010472307e770202010168020169 eeee",
    ],
    [{ _tag: "Locate", client, requestId: 1 }, "5701016301"],
    [
      { _tag: "Resend", ageMs: 9, client, replica: r0, run, copy: 1, seen, envelope },
      "5702016309027230016901010472307e770202010168020169 eeee",
    ],
  ])

  pinCodec("reply", mmRequest.Reply, [
    [{ _tag: "Answered", run, number: 1, seen }, "5700016901010472307e770202010168020169"],
    [{ _tag: "Unrecorded", run, number: 2, copy: 3, isFinal: true }, "57010169020301"],
    [{ _tag: "Refused", run, number: 1, detail: "d" }, "57020169010164"],
    [
      { _tag: "Here", run, requestId: 1, server: "s", durable: seen },
      "57030169010173010472307e770202010168020169",
    ],
    [{ _tag: "Behind", run, number: 1 }, "5704016901"],
    [{ _tag: "Unavailable", run, number: 1, copy: 2 }, "570501690102"],
  ])

  const vectors = { seen: vectorAt(1), since: vectorAt(2), pending: vectorAt(3), due: vectorAt(0) }
  pin("peer message", mmMessage.encodeMessage, mmMessage.decodeMessage, [
    [{ _tag: "Records", run, isMore: true, records: [data] }, "4d000169010102da7a"],
    [
      { _tag: "Seen", run, ...vectors, heard: new Map([[r1, "j"]]) },
      "4d010169010472307e7701010472307e7702010472307e77030001027231016a",
    ],
    [{ _tag: "Missing", seen: vectorAt(1) }, "4d02010472307e7701"],
    [{ _tag: "Offer", checkpoint: 1 }, "4d0301"],
    [{ _tag: "Probe", nonce: "n" }, "4d04016e"],
    [{ _tag: "Echo", nonce: "n", run }, "4d05016e0169"],
  ])

  const origin = { dot: { writer, seq: 6 }, stamp: { ms: 7, count: 8, writer }, after: vectorAt(2) }
  pin("record", mmRecord.encodeRecord, mmRecord.decodeRecord, [
    [
      { ...origin, run, stable: vectorAt(1), folds: [envelope], ...batch },
      "4f0472307e770607080169010472307e7702010472307e77010102eeee016303ac02040502da7a03010141017802da7a00017902da7a010142017802da7a",
    ],
  ])

  pin("join entry", encodeCheckpointMergeEntry, decodeCheckpointMergeEntry, [
    [{ position: 1, seen, ms: 2, rows: [["x", data]] }, "4a01010472307e7702020101680201690201017802da7a"],
  ])

  const encodeHeader = (header: mmSnapshot.Snapshot) =>
    mmSnapshot.prepareCheckpointHeader(header)(header.root)
  pin("checkpoint header", encodeHeader, mmSnapshot.decodeSnapshot, [
    [
      { position: 1, seen, before: vectorAt(1), writer, ms: 2, root },
      `4c01010472307e770202010168020169010472307e7701010472307e7702${ROOT}`,
    ],
    [
      { position: 1, seen, before: vectorAt(0), writer: undefined, ms: 2, root },
      `4c01010472307e770202010168020169000002${ROOT}`,
    ],
  ])
})

describe("leaderless", () => {
  const attempt = { client, session: "s", attempt: 1 }
  const execute = { copy: 2, r: 3, writesBack: true, witnesses: [[r1, "t"]], envelope: data } as const
  pinRequests(LeaderlessRequest, [
    [{ _tag: "Probe", client, probe: 3, open: [2] }, "58000163030102"],
    [{ _tag: "Execute", ...attempt, ...execute }, "5801016301730102030101027231017402da7a"],
    [{ _tag: "Fence", ...attempt }, "58020163017301"],
  ])

  pinCodec("reply", LeaderlessReply, [
    [
      { _tag: "Here", probe: 1, session: "s", serves: true, roster: { ...roster, previous: [r1] } },
      "5800010173010201027230010272310101027231",
    ],
    [{ _tag: "Answered", attempt: 1 }, "580101"],
    [{ _tag: "Held", attempt: 1, holders: [r0] }, "58020101027230"],
    [{ _tag: "Declined", attempt: 1, detail: "d", missing: [r0] }, "580301016401027230"],
    [{ _tag: "Stranger", attempt: 1, copy: 2 }, "58040102"],
  ])

  const [token, updates, digests] = [1, [["x", data]], [[2, 3]]] as const
  const status = { isReady: true, isFilled: false }
  pinCodec("peer message", LeaderlessPeerMessage, [
    [
      { _tag: "Heartbeat", run: "i", roster, ...status, foreign: 2, wallMs: 3, ahead: [r1] },
      "51000169020102723001027231000100020301027231",
    ],
    [{ _tag: "Read", token, versions: updates }, "51010101017802da7a"],
    [
      { _tag: "Rows", token, epoch: 2, ...status, rows: updates, stale: ["y"] },
      "51020102010001017802da7a010179",
    ],
    [
      { _tag: "Write", token, updates, proposal: { ...attempt, outcomes: data }, asksQuiet: false },
      "51030101017802da7a01016301730102da7a00",
    ],
    [{ _tag: "Write", token, updates, proposal: undefined, asksQuiet: true }, "51030101017802da7a0001"],
    [{ _tag: "Written", token, epoch: 2, isQuiet: true }, "5104010201"],
    [{ _tag: "Lacking", token }, "510501"],
    [{ _tag: "Rejected", token }, "510601"],
    [{ _tag: "Compare", token, digests }, "510701010203"],
    [{ _tag: "Compared", token, epoch: 2, ...status, ranges: [3] }, "5108010201000103"],
    [{ _tag: "List", token, ranges: [4], digests }, "5109010104010203"],
    [{ _tag: "Listed", token, ranges: 2, actors: [["x", 3]] }, "510a010201017803"],
    [{ _tag: "Behind", token, versions: updates }, "510b0101017802da7a"],
    [{ _tag: "Scan", token, type: "x", from: 2 }, "510c01017802"],
    [
      {
        _tag: "Scanned",
        token,
        epoch: 2,
        isReady: true,
        isFilled: false,
        until: 3,
        actors: [{ key: "k", version: Buffer.of(7), hasContent: true }],
      },
      "510d010201000301016b010701",
    ],
  ])

  const standing = { roster, isFilled: true }
  pinCodec("record", LeaderlessJournalRecord, [
    [{ _tag: "Rows", position: 1, rows: [...updates, ["y", undefined]] }, "7100010201780102da7a017900"],
    [{ _tag: "Standing", position: 1, standing }, "7101010201027230010272310001"],
    [{ _tag: "Updates", position: 1, updates }, "71020101017802da7a"],
  ])

  pinCodec("checkpoint header", LeaderlessCheckpointHeader, [
    [{ _tag: "Header", position: 1, standing, root: "r" }, "72000102010272300102723100010172"],
  ])
})
