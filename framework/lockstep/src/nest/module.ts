import {
  type DynamicModule,
  type FactoryProvider,
  Inject,
  Module,
  type ModuleMetadata,
  type OnApplicationShutdown,
} from "@nestjs/common"
import { type Client, connect, type ConnectOptions } from "../index.ts"
import { LockstepExceptionFilter } from "./exception-filter.ts"

/**
 * The {@link Client} as a provider. Use this class as the type of a constructor parameter. A test replaces the
 * client with `overrideProvider(LockstepClient)`, and the module then opens no connection.
 *
 * @example
 * ```ts
 * import { Injectable } from "@nestjs/common"
 * import { LockstepClient } from "lockstep/nest"
 *
 * @Injectable()
 * export class OrdersService {
 *   constructor(readonly lockstep: LockstepClient) {}
 * }
 * ```
 */
export abstract class LockstepClient {} // oxlint-disable-line typescript/no-extraneous-class, typescript/no-unsafe-declaration-merging -- an injection token
/** The provider has all members of a {@link Client}. */
export interface LockstepClient extends Client {} // oxlint-disable-line typescript/no-unsafe-declaration-merging -- the same token

/** Options for `LockstepModule.forRoot()`. */
export interface LockstepModuleOptions extends ConnectOptions {
  /** Whether {@link LockstepExceptionFilter} is registered as a global filter. Default: true. */
  readonly globalFilter?: boolean
}

/** Options for `LockstepModule.forRootAsync()`. */
export interface LockstepModuleAsyncOptions {
  /** The modules that export the providers in `inject`. Default: none. */
  readonly imports?: ModuleMetadata["imports"]
  /** The providers that `useFactory` receives as arguments. Default: none. */
  readonly inject?: FactoryProvider["inject"]
  /** Returns the options for `connect()`. */
  readonly useFactory: (...providers: Array<never>) => ConnectOptions | Promise<ConnectOptions>
  /** Whether {@link LockstepExceptionFilter} is registered as a global filter. Default: true. */
  readonly globalFilter?: boolean
}

/**
 * A global NestJS module that provides one {@link LockstepClient}. Import it once, in the root module.
 *
 * The module connects while the application starts, and the start fails with the errors of `connect()`. It closes
 * the client when the application shuts down, after the HTTP server has stopped.
 *
 * @example
 * ```ts
 * import { Module } from "@nestjs/common"
 * import { LockstepModule } from "lockstep/nest"
 *
 * @Module({ imports: [LockstepModule.forRoot({ servers: "nats://127.0.0.1:4222" })] })
 * export class AppModule {}
 * ```
 */
export class LockstepModule implements OnApplicationShutdown {
  /** A test's replacement may lack `close`. */
  readonly #client: Partial<Client>

  /** Connects with fixed options. */
  static forRoot({ globalFilter = true, ...options }: LockstepModuleOptions): DynamicModule {
    return LockstepModule.forRootAsync({ globalFilter, useFactory: () => options })
  }

  /** Connects with options that come from other providers, such as `ConfigService`. */
  static forRootAsync(options: LockstepModuleAsyncOptions): DynamicModule {
    const { imports = [], inject = [], useFactory, globalFilter = true } = options
    const client: FactoryProvider<Client> = {
      provide: LockstepClient,
      inject,
      useFactory: async (...providers) => connect(await Reflect.apply(useFactory, undefined, providers)),
    }
    const filters = globalFilter ? [{ provide: APP_FILTER, useClass: LockstepExceptionFilter }] : []
    return {
      module: LockstepModule,
      global: true,
      imports,
      providers: [client, ...filters],
      exports: [LockstepClient],
    }
  }

  constructor(client: LockstepClient) {
    this.#client = client
  }

  /** Closes the client. Nest calls this method. */
  async onApplicationShutdown(): Promise<void> {
    await this.#client.close?.()
  }
}

/** The token that `@nestjs/core` exports under this name. */
const APP_FILTER = "APP_FILTER"

// The package is compiled without decorator syntax, so Nest's decorators are called as functions.
Module({})(LockstepModule)
Inject(LockstepClient)(LockstepModule, undefined, 0)
