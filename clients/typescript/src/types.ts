/** Short names for the types that are generated from the OpenAPI document. */

import type { components, operations } from "./openapi.js";

export type Schemas = components["schemas"];

/** The JSON that an operation returns when it succeeds. */
export type Reply<Id extends keyof operations> = operations[Id]["responses"] extends {
  200: { content: { "application/json": infer Body } };
}
  ? Body
  : never;

/** The query parameters of an operation. */
export type Query<Id extends keyof operations> = NonNullable<operations[Id]["parameters"]["query"]>;

/** The JSON that an operation takes. */
export type Body<Id extends keyof operations> =
  NonNullable<operations[Id]["requestBody"]> extends { content: { "application/json": infer Json } }
    ? Json
    : never;

/** The default type of an event. A type that you name instead is not checked at run time. */
export type Fields = Record<string, unknown>;

export type Problem = Schemas["Problem"] & Fields;
export type Rule = Body<"put_subscription">;
export type Subscription = Reply<"get_subscription">;
export type Highlight = Schemas["Highlight"];
export type Gap = Schemas["Gap"];
export type Notification<Event = Fields> = Omit<Schemas["Notification"], "event"> & { event: Event };
export type QueueSettings = Schemas["QueueSettings"];
export type QueueItem<Event = Fields> = Omit<Schemas["QueueItem"], "event"> & { event: Event };
export type LeasedItem<Event = Fields> = QueueItem<Event> & { receipt: string };
