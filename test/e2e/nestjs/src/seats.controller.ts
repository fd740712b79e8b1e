import { Body, Controller, Get, NotFoundException, Param, Post } from "@nestjs/common"
import { LockstepClient } from "lockstep/nest"
import { Seats } from "./seats"

@Controller("flights/:flight")
export class SeatsController {
  constructor(private readonly lockstep: LockstepClient) {}

  @Post("seats")
  async book(@Param("flight") flight: string, @Body("passenger") passenger: string): Promise<object> {
    return { seat: await this.lockstep.actor(Seats, flight).book(passenger) }
  }

  @Get("seats")
  async passengers(@Param("flight") flight: string): Promise<ReadonlyArray<string>> {
    const passengers = await this.lockstep.actor(Seats, flight).passengers()
    if (passengers.length === 0) throw new NotFoundException()
    return passengers
  }

  @Post("clock")
  readClock(@Param("flight") flight: string): Promise<number> {
    return this.lockstep.actor(Seats, flight).readClock()
  }

  @Get("bug")
  fail(): never {
    throw new TypeError("a bug in the controller")
  }
}
