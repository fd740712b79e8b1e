export type { Api, ApiClass, ApiGroup, ApiMethod, ApiParameter, JsonSchema } from "../description/api.ts"
export {
  type ActorDeclaration,
  apiClassOf,
  declarationOf,
  declareActor,
  type DeclaredClass,
} from "../description/declaration.ts"
export { describeClasses } from "../description/description.ts"
export {
  fromJson,
  InvalidJson,
  isJsonArray,
  isJsonObject,
  isOmitted,
  type Json,
  type JsonDialect,
  parseJson,
  readJson,
  shownValueOf,
  stringifyJson,
  toJson,
  type ToJsonOptions,
} from "../description/json.ts"
export { alternativesOf, isCoercing, tagOf } from "../description/schema/forms.ts"
export { treeOf, treesOf } from "../description/state-tree.ts"
export { jsonFromText, textSchemaOf } from "../description/text.ts"
export { argumentsFromJson } from "./arguments.ts"
export { connectDynamic, type DynamicClient, type DynamicConnectOptions, UnknownTarget } from "./client.ts"
export type { KeyPage, KeyPageOptions } from "./key-page.ts"
export { isFoundByName, isNamedByProject } from "../group/group-names.ts"
export { type CallOptions, type CallResult, InvalidSession } from "./remote-class.ts"
