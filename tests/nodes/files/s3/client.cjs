// The usual work of the AWS SDK for JavaScript at its defaults, which put the bucket into the name of the host.
const assert = require("node:assert/strict");
const { randomBytes } = require("node:crypto");
const sdk = require("@aws-sdk/client-s3");
const { Upload } = require("@aws-sdk/lib-storage");
const { getSignedUrl } = require("@aws-sdk/s3-request-presigner");

const Bucket = "script";
const LARGE = randomBytes(11 << 20);
const s3 = new sdk.S3({ endpoint: process.env.AWS_ENDPOINT_URL.replace("127.0.0.1", "localhost"), region: "us-east-1" });

const content = async (asked) => Buffer.from(await (await s3.getObject({ Bucket, ...asked })).Body.transformToByteArray());

// Neither fetch nor a stream repeats a request that was broken off, and servers are killed meanwhile.
async function patiently(work) {
  for (let left = 5; ; left--) {
    try {
      return await work();
    } catch (error) {
      if (!left || !(error.code === "ECONNRESET" || error.cause?.code)) throw error;
    }
  }
}

async function main() {
  await s3.createBucket({ Bucket });
  await s3.putObject({ Bucket, Key: "report.csv", Body: "a,b\n" });
  assert.equal((await patiently(() => content({ Key: "report.csv" }))).toString(), "a,b\n");

  const done = await new Upload({ client: s3, params: { Bucket, Key: "a b/large", Body: LARGE } }).done();
  const head = await s3.headObject({ Bucket, Key: "a b/large", ChecksumMode: "ENABLED" });
  assert.ok(done.ChecksumCRC32 && head.ChecksumCRC32 === done.ChecksumCRC32);
  assert.ok(LARGE.equals(await patiently(() => content({ Key: "a b/large" }))));
  assert.ok(LARGE.subarray(10 << 20).equals(await patiently(() => content({ Key: "a b/large", PartNumber: 3 }))));

  const url = await getSignedUrl(s3, new sdk.PutObjectCommand({ Bucket, Key: "photo" }));
  assert.equal((await patiently(() => fetch(url, { method: "PUT", body: "picture" }))).status, 200);
  assert.equal((await patiently(() => content({ Key: "photo" }))).toString(), "picture");
  await assert.rejects(s3.getObject({ Bucket, Key: "none" }), { name: "NoSuchKey", Key: "none" });

  const { Versions } = await s3.listObjectVersions({ Bucket });
  assert.deepEqual(Versions.map((each) => each.Key), ["a b/large", "photo", "report.csv"]);
  await s3.deleteObjects({ Bucket, Delete: { Objects: Versions.map(({ Key, VersionId }) => ({ Key, VersionId })) } });
  await s3.deleteBucket({ Bucket });
}

main();
