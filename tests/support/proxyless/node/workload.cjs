// The gRPC application of ../workload.py on grpc-js.
const process = require("node:process");
const { Buffer } = require("node:buffer");
const readline = require("node:readline");
const grpc = require("@grpc/grpc-js");
const xds = require("@grpc/grpc-js-xds");

xds.register();
const [name, address, mode = "xds"] = process.argv.slice(2);
const same = (bytes) => bytes;

function serve() {
  const attempts = new Map();
  const respond = (call, done) => {
    const { sleep = 0, fail, flaky } = call.metadata.getMap();
    attempts.set(flaky, (attempts.get(flaky) ?? 0) + 1);
    const fails = fail === name || (flaky && attempts.get(flaky) % 2);
    setTimeout(() => done(fails ? { code: grpc.status.UNAVAILABLE } : null, Buffer.from(name)), Number(sleep));
  };
  const server = mode === "plain" ? new grpc.Server() : new xds.XdsServer();
  for (const method of ["Get", "Put"]) server.register(`/test.Shop/${method}`, respond, same, same, "unary");
  const insecure = grpc.ServerCredentials.createInsecure();
  const credentials = mode === "xds" ? new xds.XdsServerCredentials(insecure) : insecure;
  server.bindAsync(address, credentials, (error) => error && console.error(error));
}

const clients = new Map();

function call({ target, method, headers }) {
  if (!clients.has(target)) {
    const insecure = grpc.credentials.createInsecure();
    const credentials = target.startsWith("xds:") ? new xds.XdsChannelCredentials(insecure) : insecure;
    const options = { "grpc.enable_http_proxy": 0, "grpc.max_reconnect_backoff_ms": 1000 };
    clients.set(target, new grpc.Client(target, credentials, options));
  }
  const metadata = new grpc.Metadata();
  for (const [key, value] of Object.entries(headers)) metadata.set(key, value);
  return new Promise((resolve) => {
    const options = { deadline: Date.now() + 20000 };
    clients.get(target).makeUnaryRequest(method, same, same, Buffer.alloc(100), metadata, options, (error, bytes) => {
      if (error) console.error(error.message);
      resolve(error ? grpc.status[error.code] : bytes.toString());
    });
  });
}

async function main() {
  if (address) serve();
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const order = JSON.parse(line);
    const results = [];
    while (results.length < order.count) results.push(await call(order));
    console.log(JSON.stringify(results));
  }
  process.exit(0);
}

main();
