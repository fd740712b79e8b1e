/** A client that calls actors by name, the description of a project, and the JSON form of values. */
import "./node-version.ts"
import { enableInstanceofAcrossPackageCopies } from "@lockstep/core"
import { InvalidJson, InvalidSession, UnknownTarget } from "@lockstep/runtime/dynamic"

export { withTraceContext } from "@lockstep/runtime"
export { parseRunId, type RunAddress } from "@lockstep/actor"
export {
  type ActorDeclaration,
  type Api,
  type ApiClass,
  type ApiGroup,
  type ApiMethod,
  type ApiParameter,
  argumentsFromJson,
  type CallOptions,
  type CallResult,
  connectDynamic,
  declareActor,
  type DeclaredClass,
  type DynamicClient,
  type DynamicConnectOptions,
  fromJson,
  InvalidJson,
  InvalidSession,
  type Json,
  jsonFromText,
  type JsonSchema,
  type KeyPage,
  type KeyPageOptions,
  parseJson,
  stringifyJson,
  textSchemaOf,
  toJson,
  type ToJsonOptions,
  UnknownTarget,
} from "@lockstep/runtime/dynamic"

enableInstanceofAcrossPackageCopies({ InvalidJson, InvalidSession, UnknownTarget })
