// Runs the built program for each message from cli.ts, one command line at a time. In JavaScript, because worker threads cannot load TypeScript.
const { join } = require('node:path');
const { parentPort, workerData } = require('node:worker_threads');
const keyPool = require('./key-pool.cjs');

const { program, ended } = workerData;
const { main } = require(join(program, '../main.cjs'));
const streams = [process.stdout, process.stderr];
let printed = ['', ''];
let answer;

for (const [i, stream] of streams.entries()) {
  stream.write = (chunk) => {
    printed[i] += chunk.toString();
    return true;
  };
}

parentPort.on('message', (asked) => {
  printed = ['', ''];
  answer = asked.answer;
  process.argv = [process.execPath, program, ...asked.args];
  process.exitCode = undefined;
  // like a process, this ends when the event loop is empty, not when the command returns
  parentPort.unref();
  main(asked.args, keyPool);
});
process.on('beforeExit', () => {
  end(process.exitCode, false);
  parentPort.ref();
});
process.on('exit', (status) => end(status, true));

function end(status, last) {
  for (const stream of streams) stream.removeAllListeners('error');
  const [stdout, stderr] = printed;
  answer.postMessage({ ran: { status, stdout, stderr }, last });
  Atomics.store(ended, 0, 1);
  Atomics.notify(ended, 0);
}
