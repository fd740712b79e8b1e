import { execFileSync } from "node:child_process"
import { readFileSync } from "node:fs"
import * as lockstep from "lockstep"
import * as admin from "lockstep/admin"
import * as develop from "lockstep/develop"
import * as dynamic from "lockstep/dynamic"
import * as effect from "lockstep/effect"
import * as gateway from "lockstep/gateway"
import * as nest from "lockstep/nest"
import * as replica from "lockstep/replica"
import * as testing from "lockstep/testing"
import * as yjs from "lockstep/yjs"
import { describe, expect, it } from "vitest"

/** The public runtime exports. Removing one is a breaking change. */
const VALUES = {
  lockstep: [
    "ActorError",
    "Command",
    "CursorDiverged",
    "CursorExpired",
    "DefinitionError",
    "Diverged",
    "EWFlag",
    "Forbidden",
    "GroupMismatch",
    "HttpRequest",
    "InvalidArgument",
    "LWWRegister",
    "LockstepError",
    "LogUnavailable",
    "MVRegister",
    "NatsServerMissing",
    "NoQuorum",
    "Nondeterminism",
    "NotConverged",
    "NotEnoughReplicas",
    "ORMap",
    "ORSet",
    "OpaqueValue",
    "OutcomeUnknown",
    "Overloaded",
    "PNCounter",
    "Query",
    "Replicated",
    "ServerTooOld",
    "SessionExpired",
    "Table",
    "UnknownGroup",
    "UnsafeSetting",
    "Workflow",
    "WrongBuild",
    "connect",
    "crdt",
    "dependency",
    "erasureCoded",
    "guardProcess",
    "host",
    "httpProblemOf",
    "lastWriteWins",
    "leaderless",
    "multiMaster",
    "primaryBackup",
    "provide",
    "stateMachine",
    "valueClass",
  ],
  "lockstep/admin": [
    "HandOverUnfinished",
    "MarginTooSmall",
    "MembershipConflict",
    "MessagingRefused",
    "MessagingUnconfirmed",
    "MoveRefused",
    "MoveUnfinished",
    "PlacementUnfinished",
    "SchemaConflict",
    "SplitPending",
    "SplitRefused",
    "SplitUnfinished",
    "UpgradeRefused",
    "UpgradeUnfinished",
    "abandonBuild",
    "changeMembership",
    "changeRuns",
    "compactGroup",
    "createGroup",
    "handOver",
    "linkGroups",
    "placeGroup",
    "splitGroup",
    "truncateLogs",
    "upgradeSchema",
  ],
  "lockstep/develop": ["TcpRelay", "develop", "developSites", "killOnParentExit", "startServer"],
  "lockstep/dynamic": [
    "InvalidJson",
    "InvalidSession",
    "UnknownTarget",
    "argumentsFromJson",
    "connectDynamic",
    "declareActor",
    "fromJson",
    "jsonFromText",
    "parseJson",
    "parseRunId",
    "stringifyJson",
    "textSchemaOf",
    "toJson",
    "withTraceContext",
  ],
  "lockstep/effect": ["ConnectError", "Lockstep", "connect", "fromEnvironment"],
  "lockstep/gateway": ["createGateway", "createToken", "hashToken", "serveGateway"],
  "lockstep/nest": ["LockstepClient", "LockstepExceptionFilter", "LockstepModule"],
  "lockstep/replica": ["ReplicaProcess"],
  "lockstep/testing": [
    "MalformedHistory",
    "Random",
    "SimulationFailed",
    "checkConvergence",
    "checkLinearizability",
    "checkLogOrder",
    "checkTail",
    "classModel",
    "createInMemoryClient",
    "createTestContext",
    "readHistory",
    "simulate",
    "writeHistory",
  ],
  "lockstep/yjs": ["YDoc"],
}

const TYPES = {
  admin: [
    "AbandonBuildOptions",
    "ChangeMembershipOptions",
    "ChangeRunsOptions",
    "CompactOptions",
    "CompactionReport",
    "CreateGroupOptions",
    "HandOverOptions",
    "LinkGroupsOptions",
    "PlaceGroupOptions",
    "ReplicaLocation",
    "RunChange",
    "SplitGroupOptions",
    "SplitRisks",
    "TruncateOptions",
    "TruncatedLog",
    "UpgradeOptions",
  ],
  index: [
    "ActorClass",
    "ActorClient",
    "ActorContext",
    "ActorLogger",
    "ActorLogLine",
    "ActorOptions",
    "ActorSteps",
    "EffectAttempt",
    "EffectOptions",
    "RunHandle",
    "RunState",
    "RunStatus",
    "RunStep",
    "Step",
    "Steps",
    "WorkflowContext",
    "WorkflowOptions",
    "Callee",
    "Client",
    "ClockOptions",
    "Coding",
    "CommandEffect",
    "Conflicts",
    "ConnectOptions",
    "Dependency",
    "Determinism",
    "Dissent",
    "Duration",
    "EventOf",
    "EventOptions",
    "EventSubscription",
    "Host",
    "HostEvent",
    "HostOptions",
    "HostStatus",
    "HttpProblem",
    "HttpRequestOptions",
    "InjectionToken",
    "LeaderlessMode",
    "LeaderlessOptions",
    "MessageSender",
    "MultiMasterMode",
    "MultiMasterOptions",
    "PrimaryBackupMode",
    "PrimaryBackupOptions",
    "Provider",
    "Reads",
    "ReceivedEvent",
    "SendOptions",
    "StateMachineMode",
    "StateMachineOptions",
    "TermReport",
    "Testimony",
    "Timing",
    "DeepReadonly",
    "TableKey",
    "TableRange",
    "ValueClass",
    "WatchdogSettings",
  ],
  develop: ["DevelopedSites", "Development", "DevelopOptions", "Server"],
  testing: [
    "CallAttempt",
    "InMemoryOptions",
    "Operation",
    "SentMessage",
    "SequentialModel",
    "SimulateOptions",
    "SimulatedEffect",
    "TestContext",
    "TestContextOptions",
    "Totals",
  ],
}

const root = new URL("../", import.meta.url)

describe("the public API", () => {
  it("exports exactly these values", () => {
    const names = (module: object) => Object.keys(module).toSorted()
    expect({
      lockstep: names(lockstep),
      "lockstep/admin": names(admin),
      "lockstep/develop": names(develop),
      "lockstep/dynamic": names(dynamic),
      "lockstep/effect": names(effect),
      "lockstep/gateway": names(gateway),
      "lockstep/nest": names(nest),
      "lockstep/replica": names(replica),
      "lockstep/testing": names(testing),
      "lockstep/yjs": names(yjs),
    }).toEqual(VALUES)
  })

  it.each(Object.entries(TYPES))("exports exactly these types from %s.ts", (file, types) => {
    const source = readFileSync(new URL(`src/${file}.ts`, root), "utf8")
    const exported = [...source.matchAll(/^export \{(.*?)\}/gms)].flatMap(([, names = ""]) =>
      names.split(","),
    )
    const found = exported.flatMap((name) => /^\s*type (?:\w+ as )?(\w+)\s*$/.exec(name)?.[1] ?? [])
    expect(found.toSorted()).toEqual(types.toSorted())
  })

  it.each(["lockstep/develop", "lockstep/testing"])(
    "guards a clock that is saved after %s was imported",
    (path) => {
      const program = `
      import "${path}"
      import { determinismGuard as guard } from "@lockstep/actor"
      const { now } = Date
      guard.install() // as a host does, when the classes are loaded already
      guard.enter(() => "a command")
      try { now() } catch {}
      console.log(guard.leave()?.call)`
      const printed = execFileSync(process.execPath, ["--input-type=module", "-e", program], { cwd: root })
      expect(printed.toString().trim()).toBe("Date.now")
    },
  )

  it("has the subpaths listed in package.json, each importable from the build", () => {
    const { exports }: { readonly exports: object } = JSON.parse(
      readFileSync(new URL("package.json", root), "utf8"),
    )
    const paths = Object.keys(exports).flatMap((path) =>
      path === "./package.json" ? [] : [`lockstep${path.slice(1)}`],
    )
    expect(paths.toSorted()).toEqual(Object.keys(VALUES))
    const program = `
      const names = {}
      for (const path of ${JSON.stringify(paths)}) names[path] = Object.keys(await import(path)).sort()
      console.log(JSON.stringify(names))`
    const printed = execFileSync(process.execPath, ["--input-type=module", "-e", program], { cwd: root })
    expect(JSON.parse(printed.toString())).toEqual(VALUES)
  })
})
