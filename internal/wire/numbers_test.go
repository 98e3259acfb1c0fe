package wire

import "testing"

// The last release knows these numbers. New ones are added at the end.
func TestNumbers(t *testing.T) {
	for want, kind := range []Kind{1: KindBatch, 2: KindAck, 3: KindState, 4: KindSyncStart, 5: KindSyncWant, 6: KindSyncEnd,
		7: KindSyncRefuse, 8: KindGoodbye, 9: KindSyncParts, 10: KindSyncPrints, 11: KindSyncLack, 12: KindSyncChunk, 13: KindAsk, 14: KindAnswer} {
		if int(kind) != want {
			t.Errorf("kind of frame %d is now %d", want, kind)
		}
	}
	for want, kind := range map[int]AskKind{1: AskCopy, 2: AskView, 3: AskKeys, 4: AskInstallKey, 5: AskUseKey, 6: AskRemoveKey,
		7: AskBuckets, 8: AskBucket, 9: AskRemove, 11: AskRoster, 12: AskPast, 13: AskHandover, 14: AskTicket, 15: AskSurvey, 16: AskSummaries} {
		if int(kind) != want {
			t.Errorf("kind of ask %d is now %d", want, kind)
		}
	}
	for want, status := range []AnswerStatus{0: AnswerDone, 1: AnswerUnknown, 2: AnswerBusy, 3: AnswerFailed} {
		if int(status) != want {
			t.Errorf("status of an answer %d is now %d", want, status)
		}
	}
}
