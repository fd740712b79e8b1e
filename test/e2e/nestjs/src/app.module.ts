import { Injectable, Module } from "@nestjs/common"
import { LockstepModule } from "lockstep/nest"
import { SeatsController } from "./seats.controller"

@Injectable()
export class Settings {
  readonly servers: string = process.env.LOCKSTEP_SERVERS ?? ""
}

@Module({ providers: [Settings], exports: [Settings] })
class SettingsModule {}

@Module({ controllers: [SeatsController] })
class SeatsModule {}

@Module({
  imports: [
    LockstepModule.forRootAsync({
      imports: [SettingsModule],
      inject: [Settings],
      useFactory: ({ servers }: Settings) => ({ servers }),
    }),
    SeatsModule,
  ],
})
export class AppModule {}
