// What programs do with kafkajs: client.js HOST:PORT
'use strict'

const { randomUUID } = require('node:crypto')
const { isDeepStrictEqual } = require('node:util')
const { zstdCompressSync, zstdDecompressSync } = require('node:zlib')
const { CompressionCodecs, CompressionTypes, ConfigResourceTypes, Kafka, logLevel } = require('kafkajs')
const lz4 = require('lz4-napi')
const snappy = require('kafkajs-snappy')

CompressionCodecs[CompressionTypes.Snappy] = snappy
CompressionCodecs[CompressionTypes.LZ4] = () => ({
  compress: async encoder => lz4.compressFrame(encoder.buffer),
  decompress: async buffer => lz4.decompressFrame(buffer),
})
CompressionCodecs[CompressionTypes.ZSTD] = () => ({
  compress: async encoder => zstdCompressSync(encoder.buffer),
  decompress: async buffer => zstdDecompressSync(buffer),
})

const PER_CODEC = 200
const FIRST_STAMP = Date.now() - 3_600_000 // of the first record; each later one is a second younger
const TIMEOUT = 30_000

const topic = `kafkajs-${randomUUID().slice(0, 8)}`
const groupId = `${topic}-readers`
const kafka = new Kafka({ clientId: 'kafkajs', brokers: [process.argv[2]], logLevel: logLevel.NOTHING })
const admin = kafka.admin()

function fail(why) {
  console.error(`kafkajs: ${why}`)
  process.exit(1)
}

function check(what, got, wanted) {
  if (!isDeepStrictEqual(got, wanted)) fail(`${what}: got ${JSON.stringify(got)}, not ${JSON.stringify(wanted)}`)
}

const byPartition = (a, b) => a.partition - b.partition

async function create() {
  const wanted = { topic, numPartitions: 3, replicationFactor: 3, configEntries: [{ name: 'retention.ms', value: '604800000' }] }
  check('creation of the topic', await admin.createTopics({ topics: [wanted] }), true)
  check('creation of a topic that exists', await admin.createTopics({ topics: [wanted] }), false)
  const { partitions } = (await admin.fetchTopicMetadata({ topics: [topic] })).topics[0]
  check('replicas of each partition', partitions.map(each => each.replicas.length), [3, 3, 3])
}

// Returns the values by partition.
async function produce() {
  const values = [[], [], []]
  const producer = kafka.producer({ idempotent: true })
  await producer.connect()
  let number = 0
  for (const codec of ['None', 'GZIP', 'Snappy', 'LZ4', 'ZSTD']) {
    const first = values.map(each => String(each.length))
    const messages = []
    for (let i = 0; i < PER_CODEC; i++, number++) {
      const value = `${codec} ${number} ${'x'.repeat(100)}`
      values[number % 3].push(value)
      const timestamp = String(FIRST_STAMP + number * 1000)
      messages.push({ key: String(number), value, partition: number % 3, headers: { codec }, timestamp })
    }
    const stored = await producer.send({ topic, messages, compression: CompressionTypes[codec], acks: -1 })
    check(`offsets with ${codec}`, stored.sort(byPartition).map(each => each.baseOffset), first)
  }
  await producer.disconnect()
  return values
}

// Reads `count` records as a member of the group, and commits them. Returns the values by partition.
async function read(count) {
  const values = [[], [], []]
  const consumer = kafka.consumer({ groupId, sessionTimeout: 10_000 })
  await consumer.connect()
  await consumer.subscribe({ topics: [topic], fromBeginning: true })
  await new Promise((resolve, reject) => {
    consumer.on(consumer.events.CRASH, ({ payload }) => reject(payload.error))
    setTimeout(() => reject(new Error(`${count} records did not come within ${TIMEOUT} ms`)), TIMEOUT).unref()
    const eachMessage = async ({ partition, message }) => {
      const value = message.value.toString()
      const [codec, number] = value.split(' ')
      check('key', message.key.toString(), number)
      check('headers', message.headers.codec.toString(), codec)
      check('time', message.timestamp, String(FIRST_STAMP + Number(number) * 1000))
      values[partition].push(value)
      count -= 1
      if (count === 0) resolve()
    }
    consumer.run({ eachMessage }).catch(reject)
  })
  const described = (await admin.describeGroups([groupId])).groups[0]
  check('group', [described.state, described.members.length], ['Stable', 1])
  await consumer.disconnect()
  return values
}

async function committed() {
  const offsets = await admin.fetchOffsets({ groupId, topics: [topic] })
  return offsets[0].partitions.sort(byPartition).map(each => each.offset)
}

// One consumer reads everything and commits; the next one goes on where it stopped.
async function consume(values) {
  const count = values.flat().length
  check('what the group read', await read(count), values)
  check('committed offsets', await committed(), ['334', '333', '333'])
  const producer = kafka.producer()
  await producer.connect()
  const late = { key: String(count), value: `None ${count} late`, partition: 1, headers: { codec: 'None' } }
  await producer.send({ topic, messages: [{ ...late, timestamp: String(FIRST_STAMP + count * 1000) }] })
  await producer.disconnect()
  check('what the group read after its commit', await read(1), [[], [late.value], []])
  check('committed offsets', await committed(), ['334', '334', '333'])
}

async function lookUp() {
  // Record 500 is in partition 2, and the next ones are in 0 and 1.
  const found = await admin.fetchTopicOffsetsByTimestamp(topic, FIRST_STAMP + 499_001)
  check('offsets by time', found.sort(byPartition).map(each => each.offset), ['167', '167', '166'])
  const ends = await admin.fetchTopicOffsets(topic)
  check('first offsets', ends.sort(byPartition).map(each => each.low), ['0', '0', '0'])
  check('last offsets', ends.map(each => each.high), ['334', '334', '333'])
}

const groups = async () => (await admin.listGroups()).groups.map(each => each.groupId)

async function list() {
  check('topic in the list', (await admin.listTopics()).includes(topic), true)
  check('group in the list', (await groups()).includes(groupId), true)
  check('brokers', (await admin.describeCluster()).brokers.length, 3)
}

async function alter() {
  const resource = { type: ConfigResourceTypes.TOPIC, name: topic }
  const configEntries = [{ name: 'retention.ms', value: '86400000' }]
  await admin.alterConfigs({ validateOnly: false, resources: [{ ...resource, configEntries }] })
  const { resources } = await admin.describeConfigs({ includeSynonyms: false, resources: [resource] })
  const retention = resources[0].configEntries.find(each => each.configName === 'retention.ms')
  check('altered config', retention.configValue, '86400000')
  await admin.createPartitions({ topicPartitions: [{ topic, count: 4 }] })
  const { partitions } = (await admin.fetchTopicMetadata({ topics: [topic] })).topics[0]
  check('partitions after adding one', partitions.length, 4)
  await admin.setOffsets({ groupId, topic, partitions: [{ partition: 0, offset: '10' }] })
  check('offsets after a reset', (await committed()).slice(0, 3), ['10', '334', '333'])
}

// A producer that shuts out the last one.
async function transactional() {
  const producer = kafka.producer({ transactionalId: topic, idempotent: true, maxInFlightRequests: 1, retry: { retries: 5 } })
  await producer.connect()
  return producer
}

// Begins a transaction with a record for the new partition, and an offset of the group.
async function write(producer, value, offset) {
  const transaction = await producer.transaction()
  await transaction.send({ topic, messages: [{ value, partition: 3 }] })
  await transaction.sendOffsets({ consumerGroupId: groupId, topics: [{ topic, partitions: [{ partition: 0, offset }] }] })
  return transaction
}

// Reads the topic until the new partition has given so many records.
async function readNewPartition(readUncommitted, count) {
  const consumer = kafka.consumer({ groupId: `${groupId}-${readUncommitted}`, readUncommitted })
  await consumer.connect()
  await consumer.subscribe({ topics: [topic], fromBeginning: true })
  const values = []
  await new Promise((resolve, reject) => {
    setTimeout(() => reject(new Error(`${values} within ${TIMEOUT} ms`)), TIMEOUT).unref()
    const eachMessage = async ({ partition, message }) => {
      if (partition === 3 && values.push(message.value.toString()) === count) resolve()
    }
    consumer.run({ eachMessage }).catch(reject)
  })
  await consumer.disconnect()
  return values
}

// What is committed counts, and what is aborted does not.
async function transact() {
  const first = await transactional()
  await (await write(first, 'committed', '20')).commit()
  await (await write(first, 'aborted', '30')).abort()
  check('offset after an aborted transaction', (await committed())[0], '20')
  const second = await transactional()
  await (await write(second, 'committed, too', '40')).commit()
  const late = await write(first, 'too late', '50').then(() => 'written', () => 'refused')
  check('record of a producer after there is a newer one', late, 'refused')
  await Promise.all([first.disconnect(), second.disconnect()])
  check('committed records', await readNewPartition(false, 2), ['committed', 'committed, too'])
  check('all records', await readNewPartition(true, 3), ['committed', 'aborted', 'committed, too'])
  await admin.deleteGroups([`${groupId}-false`, `${groupId}-true`])
}

async function remove() {
  await admin.deleteTopicRecords({ topic, partitions: [{ partition: 0, offset: '100' }] })
  const ends = await admin.fetchTopicOffsets(topic)
  check('first offset after deleting records', ends.find(each => each.partition === 0).low, '100')
  await admin.deleteGroups([groupId])
  check('deleted group in the list', (await groups()).includes(groupId), false)
  await admin.deleteTopics({ topics: [topic] })
  check('deleted topic in the list', (await admin.listTopics()).includes(topic), false)
}

async function main() {
  await admin.connect()
  await create()
  await consume(await produce())
  await lookUp()
  await list()
  await alter()
  await transact()
  await remove()
  await admin.disconnect()
}

main().catch(error => fail(error.stack))
