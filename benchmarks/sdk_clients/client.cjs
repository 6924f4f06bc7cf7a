// The JavaScript client of the SDK benchmark. sdk_load.py describes its input and output.
// It is a CommonJS module, because only `require` finds the SDK through NODE_PATH.
const { readFileSync } = require("node:fs");
const { createInterface } = require("node:readline");

const { S3 } = require("@aws-sdk/client-s3");

/** Sends a request and verifies the response. */
async function isCorrect(s3, Bucket, request, body) {
  const name = { Bucket, Key: request.key };
  switch (request.operation) {
    case "put":
      await s3.putObject({ ...name, Body: body, ContentType: request.content_type, Metadata: request.metadata });
      return true;
    case "get": {
      const response = await s3.getObject({ ...name, Range: request.range || undefined });
      return body.equals(await response.Body.transformToByteArray());
    }
    case "delete":
      await s3.deleteObject(name);
      return true;
    case "head":
      return (await s3.headObject(name)).ContentLength === body.length;
    default:
      return s3.headObject(name).then(
        () => false,
        (error) => error.name === "NotFound",
      );
  }
}

async function run(s3, job, pool) {
  const pending = job.requests.values();
  const latencies = [];
  async function work() {
    for (const request of pending) {
      const body = pool.subarray(request.offset, request.offset + request.length);
      const sent = performance.now();
      if (!(await isCorrect(s3, job.bucket, request, body))) {
        throw new Error(`wrong response to ${request.operation} ${request.key}`);
      }
      latencies.push((performance.now() - sent) / 1000);
    }
  }
  const started = performance.now();
  await Promise.all(Array.from({ length: job.concurrency }, work));
  return { seconds: (performance.now() - started) / 1000, latencies_s: latencies };
}

async function main() {
  const clients = {};
  let pool;
  for await (const line of createInterface({ input: process.stdin })) {
    const job = JSON.parse(line);
    pool ??= readFileSync(job.pool);
    clients[job.endpoint] ??= new S3({ endpoint: job.endpoint, region: "us-east-1", forcePathStyle: true });
    console.log(JSON.stringify(await run(clients[job.endpoint], job, pool)));
  }
}

main();
