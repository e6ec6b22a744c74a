// Random watches. How events are spread over messages is the server's choice, so they are joined before comparing.

package main

import (
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

// A watchStream is the stream to one store.
type watchStream struct {
	stream   pb.Watch_WatchClient
	messages chan answer
	// The events of each watch so far.
	events map[int64]*pb.WatchResponse
	// The first rule that the server broke, or the error that ended the stream.
	problem string
}

func openWatch(s *store, user string) (*watchStream, func()) {
	ctx, cancel := s.context(user)
	w := &watchStream{messages: make(chan answer), events: map[int64]*pb.WatchResponse{}}
	var err error
	if w.stream, err = pb.NewWatchClient(s.connection).Watch(ctx); err != nil {
		w.problem = refused(err).refusal
		return w, cancel
	}
	go func() {
		defer close(w.messages)
		for {
			message, err := w.stream.Recv()
			if err != nil {
				w.messages <- refused(err)
				return
			}
			w.messages <- answer{message: message}
		}
	}()
	return w, func() {
		cancel()
		for range w.messages {
		}
	}
}

func (w *watchStream) send(request *pb.WatchRequest) {
	if w.problem == "" {
		// If this fails, Recv has the reason.
		_ = w.stream.Send(request)
	}
}

// next returns the next message without events. It sends `again` from time to time, if there is one.
func (w *watchStream) next(again *pb.WatchRequest) answer {
	for w.problem == "" {
		select {
		case got := <-w.messages:
			message, _ := got.message.(*pb.WatchResponse)
			if message == nil {
				w.problem = "the stream ended: " + got.refusal
			} else if len(message.Events) > 0 {
				w.record(message)
			} else if isProgress := !message.Created && !message.Canceled; again != nil || !isProgress {
				return got
			}
		case <-time.After(20 * time.Millisecond):
			if again != nil {
				w.send(again)
			}
		}
	}
	return answer{refusal: w.problem}
}

func (w *watchStream) record(message *pb.WatchResponse) {
	all := w.events[message.WatchId]
	first, last := message.Events[0].Kv.GetModRevision(), message.Events[len(message.Events)-1].Kv.GetModRevision()
	switch {
	case all == nil:
		w.problem = fmt.Sprintf("events for watch %d, which does not exist", message.WatchId)
	case message.Header.GetRevision() < last:
		w.problem = fmt.Sprintf("an event of revision %d under the header %v", last, message.Header)
	case len(all.Events) > 0 && !all.Fragment && all.Events[len(all.Events)-1].Kv.GetModRevision() == first:
		w.problem = fmt.Sprintf("revision %d was split", first)
	default:
		all.Events, all.Fragment = append(all.Events, message.Events...), message.Fragment
	}
}

func (p *pair) watches() {
	var requests []*pb.WatchCreateRequest
	for range 1 + p.random.IntN(8) {
		request := &pb.WatchCreateRequest{PrevKv: p.oneIn(2), Fragment: p.oneIn(5), WatchId: pick[int64](p, 0, 0, 0, 1, 2, 100)}
		request.Key, request.RangeEnd = p.span()
		if !p.oneIn(4) {
			request.StartRevision = min(p.someRevision(), p.revision+3)
		}
		for range pick(p, 0, 0, 0, 1, 1, 2) {
			request.Filters = append(request.Filters, pb.WatchCreateRequest_FilterType(p.enum(2)))
		}
		requests = append(requests, request)
	}
	p.watchWhile(requests, func() {
		for range p.random.IntN(30) {
			if p.oneIn(8) {
				p.lease()
			} else {
				p.write()
			}
		}
	})
}

// watchWhile creates watches on one stream, lets `change` run, and compares all that they tell.
func (p *pair) watchWhile(requests []*pb.WatchCreateRequest, change func()) {
	// A stream cannot log in again, so this call renews an outdated token.
	p.grpc("KV/Range", &pb.RangeRequest{Key: []byte("a")})
	var streams [2]*watchStream
	for i, s := range p.stores {
		stream, end := openWatch(s, p.user)
		defer end()
		streams[i] = stream
	}
	// exchange returns the message of etcd if both stores agree.
	exchange := func(kind string, about proto.Message, ask func(*watchStream) answer) *pb.WatchResponse {
		answers := [2]answer{ask(streams[0]), ask(streams[1])}
		if message, _ := answers[0].message.(*pb.WatchResponse); p.compare("Watch: "+kind, about, answers) {
			return message
		}
		return nil
	}

	var ids []int64
	created, latestStart := map[int64]*pb.WatchCreateRequest{}, int64(0)
	for _, request := range requests {
		// Such a watch needs a stream of its own: once it has ended, etcd tells no progress on that stream.
		isCompacted := request.StartRevision > 0 && request.StartRevision < p.compacted
		if isCompacted && len(ids) > 0 {
			continue
		}
		first := exchange("create", request, func(w *watchStream) answer {
			w.send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: request}})
			return w.next(nil)
		})
		if first == nil {
			return
		}
		if first.Canceled {
			continue
		}
		if isCompacted {
			exchange("compacted", request, func(w *watchStream) answer { return w.next(nil) })
			return
		}
		ids, created[first.WatchId], latestStart = append(ids, first.WatchId), request, max(latestStart, request.StartRevision)
		for _, w := range streams {
			w.events[first.WatchId] = &pb.WatchResponse{}
		}
	}

	change()
	// Progress is only told once all watches have begun.
	if len(ids) == 0 || !p.reach(latestStart) {
		return
	}
	progress := &pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}}
	if exchange("progress", progress, func(w *watchStream) answer { w.send(progress); return w.next(progress) }) == nil {
		return
	}
	for _, id := range ids {
		exchange("events", created[id], func(w *watchStream) answer { return answer{message: w.events[id]} })
	}
	for _, id := range ids {
		cancel := &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: id}}}
		exchange("cancel", cancel, func(w *watchStream) answer { w.send(cancel); return w.next(nil) })
	}
}

// reach writes until the stores are at this revision.
func (p *pair) reach(revision int64) bool {
	defer func(user string) { p.user = user }(p.user)
	for p.user = root; p.revision < revision; {
		if p.grpc("KV/Put", &pb.PutRequest{Key: []byte("a")}) == nil {
			return false
		}
	}
	return !p.diverged
}
