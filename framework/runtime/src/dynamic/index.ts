export type { Api, ApiClass, ApiGroup, ApiMethod, ApiParameter, JsonSchema } from "./api.ts"
export { argumentsFromJson, jsonFromText } from "./arguments.ts"
export {
  type CallOptions,
  type CallResult,
  connectDynamic,
  type DynamicClient,
  type DynamicConnectOptions,
  type KeyPage,
  type KeyPageOptions,
  UnknownTarget,
} from "./client.ts"
export { fromJson, InvalidJson, type Json, parseJson, toJson, type ToJsonOptions } from "./json.ts"
