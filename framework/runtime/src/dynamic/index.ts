export type { Api, ApiClass, ApiGroup, ApiMethod, ApiParameter, JsonSchema } from "./api.ts"
export { argumentsFromJson, jsonFromText } from "./arguments.ts"
export { connectDynamic, type DynamicClient, type DynamicConnectOptions, UnknownTarget } from "./client.ts"
export {
  type ActorDeclaration,
  apiClassOf,
  declarationOf,
  declareActor,
  type DeclaredClass,
} from "./declaration.ts"
export { describeClasses } from "./description.ts"
export {
  fromJson,
  InvalidJson,
  isJsonArray,
  isJsonObject,
  type Json,
  parseJson,
  toJson,
  type ToJsonOptions,
} from "./json.ts"
export type { KeyPage, KeyPageOptions } from "./key-page.ts"
export { isFoundByName } from "./project-watch.ts"
export { type CallOptions, type CallResult, InvalidSession } from "./remote-class.ts"
export { alternativesOf, tagOf } from "./schema/forms.ts"
