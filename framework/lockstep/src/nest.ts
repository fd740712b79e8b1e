/** The NestJS integration: a module that provides the client, and a filter that maps errors to HTTP statuses. */
import "./node-version.ts"
export { LockstepExceptionFilter } from "./nest/exception-filter.ts"
export {
  LockstepClient,
  LockstepModule,
  type LockstepModuleAsyncOptions,
  type LockstepModuleOptions,
} from "./nest/module.ts"
