package main

import (
	"crypto/rand"
	"encoding/binary"
	"io"
	"log"
	"net"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	accept, release             int8 = 1, 2
	batchOptimized, recordLimit int8 = 0, 1
	// This is the default of the stock clients.
	fetchWait = 500 * time.Millisecond
	patience  = 2 * time.Minute
)

type span = kmsg.ShareFetchResponseTopicPartitionAcquiredRecord

// A connection has one request in flight. It takes only requests with flexible headers.
type connection struct {
	net.Conn
	request, response []byte
}

func dial() *connection {
	socket, err := net.Dial("tcp", *address)
	check(err)
	return &connection{Conn: socket}
}

// The records of the answer are valid until the next request.
func (c *connection) ask(request kmsg.Request) kmsg.Response {
	check(c.SetDeadline(time.Now().Add(patience)))
	c.request = kmsg.NewRequestFormatter(kmsg.FormatterClientID("bench")).AppendRequest(c.request[:0], request, 0)
	_, err := c.Write(c.request)
	check(err)
	var prefix [4]byte
	_, err = io.ReadFull(c, prefix[:])
	check(err)
	size := int(binary.BigEndian.Uint32(prefix[:]))
	if size > cap(c.response) {
		c.response = make([]byte, size)
	}
	_, err = io.ReadFull(c, c.response[:size])
	check(err)
	response := request.ResponseKind()
	// The header is the correlation id and an empty list of tags.
	check(response.ReadFrom(c.response[5:size]))
	return response
}

// A member of a share group on the topic's only partition. It never decodes a record.
type member struct {
	group, id    string
	topicID      [16]byte
	session      *connection
	sessionEpoch int32
	leaving      chan struct{}
	left         chan struct{}
}

// join returns when the member has the partition.
func join(group string) *member {
	m := &member{group: group, id: rand.Text(), session: dial(), leaving: make(chan struct{}), left: make(chan struct{})}
	assigned := make(chan struct{})
	go m.heartbeat(assigned)
	select {
	case <-assigned:
	case <-time.After(patience):
		log.Fatal("a member got no partition")
	}
	return m
}

func (m *member) heartbeat(assigned chan struct{}) {
	coordinator := dial()
	defer close(m.left)
	defer coordinator.Close()
	request := &kmsg.ShareGroupHeartbeatRequest{Version: 1, GroupID: m.group, MemberID: m.id, SubscribedTopicNames: []string{*topic}}
	for isAssigned := false; ; {
		response := coordinator.ask(request).(*kmsg.ShareGroupHeartbeatResponse)
		if err := kerr.ErrorForCode(response.ErrorCode); err == nil {
			request.MemberEpoch, request.SubscribedTopicNames = response.MemberEpoch, nil
		} else if !kerr.IsRetriable(err) {
			log.Fatal(err)
		}
		if !isAssigned && response.Assignment != nil && len(response.Assignment.TopicPartitions) > 0 {
			m.topicID, isAssigned = response.Assignment.TopicPartitions[0].TopicID, true
			close(assigned)
		}
		// The join is not measured, so it does not wait for the broker's interval.
		pause := 200 * time.Millisecond
		if isAssigned {
			pause = time.Duration(response.HeartbeatIntervalMillis) * time.Millisecond
		}
		select {
		case <-time.After(pause):
		case <-m.leaving:
			request.MemberEpoch = -1
			coordinator.ask(request)
			return
		}
	}
}

func (m *member) leave() {
	check(m.session.Close())
	close(m.leaving)
	<-m.left
}

func (m *member) nextEpoch() int32 {
	m.sessionEpoch++
	return m.sessionEpoch - 1
}

func (m *member) fetch(records int32, mode int8) (acquired []span) {
	response := m.session.ask(&kmsg.ShareFetchRequest{
		Version: 2, GroupID: &m.group, MemberID: &m.id, ShareSessionEpoch: m.nextEpoch(),
		MaxWaitMillis: int32(fetchWait.Milliseconds()), MinBytes: 1, MaxBytes: 50 << 20,
		MaxRecords: records, BatchSize: records, ShareAcquireMode: mode,
		Topics: []kmsg.ShareFetchRequestTopic{{TopicID: m.topicID, Partitions: []kmsg.ShareFetchRequestTopicPartition{{}}}},
	}).(*kmsg.ShareFetchResponse)
	check(kerr.ErrorForCode(response.ErrorCode))
	for _, topic := range response.Topics {
		for _, partition := range topic.Partitions {
			check(kerr.ErrorForCode(partition.ErrorCode))
			acquired = append(acquired, partition.AcquiredRecords...)
		}
	}
	return acquired
}

// take fetches until it has acquired something.
func (m *member) take(records int32, mode int8) []span {
	for deadline := time.Now().Add(patience); time.Now().Before(deadline); {
		if acquired := m.fetch(records, mode); len(acquired) > 0 {
			return acquired
		}
	}
	log.Fatal("a member got no record")
	return nil
}

// acknowledge sends one request, and returns how long its answer took.
func (m *member) acknowledge(verdict int8, spans ...span) time.Duration {
	var partition kmsg.ShareAcknowledgeRequestTopicPartition
	for _, each := range spans {
		partition.AcknowledgementBatches = append(partition.AcknowledgementBatches,
			kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch{
				FirstOffset: each.FirstOffset, LastOffset: each.LastOffset, AcknowledgeTypes: []int8{verdict}})
	}
	start := time.Now()
	response := m.session.ask(&kmsg.ShareAcknowledgeRequest{
		Version: 2, GroupID: &m.group, MemberID: &m.id, ShareSessionEpoch: m.nextEpoch(),
		Topics: []kmsg.ShareAcknowledgeRequestTopic{
			{TopicID: m.topicID, Partitions: []kmsg.ShareAcknowledgeRequestTopicPartition{partition}}},
	}).(*kmsg.ShareAcknowledgeResponse)
	check(kerr.ErrorForCode(response.ErrorCode))
	check(kerr.ErrorForCode(response.Topics[0].Partitions[0].ErrorCode))
	return time.Since(start)
}
