import {
  bytesOf,
  decode,
  digest,
  encode,
  InvalidArgument,
  Unsupported,
  encodeRefusedOutcome,
  type ValueForm,
} from "@lockstep/core"
import type { ActorMethod } from "../actor-class.ts"
import { encodeArgumentsAtReplica } from "../arguments.ts"
import type { WorkflowRules } from "../earlier/workflow-rules.ts"
import { passedDigestOf, withIdempotencyKey } from "../idempotency.ts"
import { MESSAGE_BYTES_MAX } from "../messaging.ts"
import { plainDataOf } from "../rehydrate.ts"
import { combinationsOf, type FilledDefaults, withoutDefaults } from "./filled-defaults.ts"

// Replicas store the texts in this file in histories. Change these texts only with `SEMANTICS_VERSION`.

type Arguments = ReadonlyArray<unknown>

/** The arguments of a step that calls a method. */
export interface StepArguments {
  /** The encoded output of the method's schemas, with the idempotency key if there is one. The callee gets this. */
  readonly args: Uint8Array
  /** The identity form of the arguments as the workflow passed them, without trailing `undefined`. */
  readonly passed: Uint8Array
  readonly idempotencyKey: string | undefined
  /** Set if the method does not accept the arguments. The step then ends with this outcome, and sends nothing. */
  readonly refusal: Uint8Array | undefined
}

/** Throws InvalidArgument if the step cannot begin. */
export function stepArgumentsOf(
  member: ActorMethod,
  given: Arguments,
  key: string | undefined,
  rules: WorkflowRules,
): StepArguments {
  const idempotencyKey = member.kind === "query" ? undefined : key
  const passed = encodePassed(given, member.form)
  try {
    const args = encodeCall(member, given, idempotencyKey, rules)
    // A schema may drop the parts that are not data.
    return { args, passed: passed ?? encode(argumentsIn(args)), idempotencyKey, refusal: undefined }
  } catch (cause) {
    const isData = passed !== undefined && passed.length <= MESSAGE_BYTES_MAX
    if (!(cause instanceof InvalidArgument) || !isData || !rules.recordsPassedArguments) throw cause
    // The history records the refusal, so a replay does not depend on the schemas of its day.
    const refusal = encodeRefusedOutcome("InvalidArgument", `${cause.target}: ${cause.detail}`.toWellFormed())
    return { args: passed, passed, idempotencyKey, refusal }
  }
}

/** Returns the digest by which a history identifies the arguments, under the rules of its run. */
export function digestOf({ args, passed, idempotencyKey }: StepArguments, rules: WorkflowRules): string {
  if (!rules.recordsPassedArguments) return shortDigestOf(args)
  return idempotencyKey === undefined
    ? shortDigestOf(passed)
    : digestOfCall(argumentsIn(passed), idempotencyKey)
}

/**
 * Returns the digests that earlier schemas may have given these arguments. They may have lacked the defaults that the
 * run's own arguments have gained. Under rules 3, a digest also covers the output of the callee's schemas, which may
 * have lacked a parameter or a default. Each digest derives from what the workflow passes now, so other arguments
 * match none.
 */
export function earlierDigestsOf(
  call: StepArguments & { readonly member: ActorMethod },
  filled: FilledDefaults,
  rules: WorkflowRules,
): ReadonlyArray<string> {
  const [passed, sent] = [argumentsIn(call.passed), argumentsIn(call.args)]
  const forms = rules.recordsPassedArguments ? [passed] : earlierOutputsOf(passed, sent, call.member)
  return combinationsOf(filled).flatMap((defaults) =>
    forms.map((args) => digestOfCall(withoutDefaults(args, defaults), call.idempotencyKey)),
  )
}

function earlierOutputsOf(passed: Arguments, sent: Arguments, member: ActorMethod): ReadonlyArray<Arguments> {
  const count = member.args?.length ?? sent.length
  const instanceIndexes = sent.slice(count)
  const outputs: Array<Arguments> = []
  for (let length = passed.length; length <= count; length++)
    for (const args of [Array.from({ length }, (_, i) => passed[i]), sent.slice(0, length)])
      outputs.push([...args, ...instanceIndexes])
  return outputs
}

function encodePassed(given: Arguments, form: ValueForm): Uint8Array | undefined {
  const args = given.slice(0, given.findLastIndex((value) => value !== undefined) + 1)
  const identity = form.kind === "legacy" ? form : form.values.identity
  const encodeAll = (all: Arguments): Uint8Array => encode(all, "value", identity)
  return (
    unlessUnsupported(() => encodeAll(args)) ??
    unlessUnsupported(() => encodeAll(args.map((one) => plainDataOf(one, form))))
  )
}

function unlessUnsupported(run: () => Uint8Array): Uint8Array | undefined {
  try {
    return run()
  } catch (cause) {
    if (cause instanceof Unsupported) return undefined
    throw cause
  }
}

function encodeCall(
  member: ActorMethod,
  given: Arguments,
  key: string | undefined,
  rules: WorkflowRules,
): Buffer {
  const passed = key !== undefined && rules.sendsPassedDigest ? passedDigestOf(member, given) : undefined
  const encoded = encodeArgumentsAtReplica(member, given, "step")
  const bytes = bytesOf(key === undefined ? encoded : withIdempotencyKey(member, encoded, key, passed))
  if (bytes.length <= MESSAGE_BYTES_MAX) return Buffer.from(bytes) // the encoder reuses its buffer
  throw new InvalidArgument(
    member.target,
    `the arguments have ${bytes.length} bytes, but the limit is ${MESSAGE_BYTES_MAX}. Pass a reference to the data instead`,
  )
}

function argumentsIn(bytes: Uint8Array): Arguments {
  const call = decode(bytes) as Array<unknown> | { readonly args: Array<unknown> } // this file has encoded it
  return Array.isArray(call) ? call : call.args
}

/** The key is encoded as in a call, unless that makes the arguments too deep. Such a call has been refused. */
function digestOfCall(args: unknown, key: string | undefined): string {
  const keyed = key === undefined ? undefined : unlessUnsupported(() => encode({ args, key }))
  return shortDigestOf(keyed ?? encode(args))
}

function shortDigestOf(bytes: Uint8Array): string {
  return digest(bytes).slice(0, 12)
}
