// Turns the OpenAPI document into the types that the console is checked against.

function typeOf(schema) {
  if (schema.$ref) return schema.$ref.split("/").at(-1);
  if ("const" in schema) return JSON.stringify(schema.const);
  if (schema.enum) return schema.enum.map((word) => JSON.stringify(word)).join(" | ");
  if (schema.anyOf) return schema.anyOf.map(typeOf).join(" | ");
  if (schema.allOf) return [...schema.allOf, { ...schema, allOf: undefined }].map(typeOf).join(" & ");
  if (Array.isArray(schema.type)) return schema.type.map((type) => typeOf({ ...schema, type })).join(" | ");
  if (schema.type === "array") return `Array<${typeOf(schema.items)}>`;
  if (schema.type === "integer") return "number";
  if (schema.type !== "object") return schema.type ?? "unknown";
  if (!schema.properties) return `Record<string, ${typeOf(schema.additionalProperties ?? {})}>`;
  const member = ([name, inner]) => `${name}${schema.required?.includes(name) ? "" : "?"}: ${typeOf(inner)}`;
  return `{ ${Object.entries(schema.properties).map(member).join("; ")} }`;
}

function operation({ operationId, parameters, requestBody, responses }) {
  const body = requestBody?.content["application/json"]?.schema;
  const inUrl = parameters.filter((it) => it.in !== "header");
  const request = {
    type: "object",
    properties: { ...Object.fromEntries(inUrl.map((it) => [it.name, it.schema])), ...body?.properties },
    required: [...inUrl.filter((it) => it.required).map((it) => it.name), ...(body?.required ?? [])],
  };
  const result = responses[200].content["application/json"]?.schema?.properties?.result ?? {};
  return `  ${operationId}: { request: ${typeOf(request)}; result: ${typeOf(result)} };`;
}

export function declarations({ paths, components }) {
  return [
    "// Generated from the OpenAPI document by `CONSOLE_BLESS=1 scripts/test console`. Do not edit.\n",
    ...Object.entries(components.schemas).map(([name, schema]) => `export type ${name} = ${typeOf(schema)};`),
    "\nexport interface Operations {",
    ...Object.values(paths).flatMap(Object.values).map(operation),
    "}\n",
  ].join("\n");
}
