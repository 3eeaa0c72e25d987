package training

const (
	rendezvousMethods = "/rallypoint.v1.Rendezvous/"
	jobMethods        = "/rallypoint.v1.Jobs/"
	storeMethod       = "/rallypoint.v1.Store/Call"
)

// Values of the enums RunState, RoundEnd.Kind, JobState and StoreOperation.
const (
	runRunning = 2

	endLost    = 1
	endLeft    = 2
	endFailed  = 3
	endAsked   = 4
	endResized = 5

	jobRunning       = 3
	jobCheckpointing = 5
	jobCancelled     = 9

	storeSet        = 1
	storeGet        = 2
	storeAdd        = 4
	storeCompareSet = 5
	storeDelete     = 7
	storeAppend     = 8
	storePush       = 10
	storePop        = 11
	storeLength     = 12
)

// The used fields of rendezvous/rendezvous.proto.
type (
	runConfig struct {
		MinNodes      int64 `field:"1"`
		MaxNodes      int64 `field:"2"`
		LastCallMs    int64 `field:"3"`
		HeartbeatMs   int64 `field:"5"`
		ReconnectMs   int64 `field:"6"`
		RestartBudget int64 `field:"7"`
		BackoffMs     int64 `field:"8"`
		BackoffMaxMs  int64 `field:"9"`
		RejoinMs      int64 `field:"13"`
	}
	node struct {
		Name        string `field:"1"`
		Incarnation int64  `field:"2,fixed"`
		Workers     int64  `field:"4"`
	}
	seat struct {
		Node      node  `field:"1"`
		GroupRank int64 `field:"2"`
		FirstRank int64 `field:"3"`
	}
	round struct {
		Number    int64  `field:"1"`
		Attempt   int64  `field:"2"`
		Seats     []seat `field:"3"`
		WorldSize int64  `field:"4"`
		Nodes     int64  `field:"7"`
		RankZero  node   `field:"8"`
	}
	roundEnd struct {
		Round   int64  `field:"1"`
		Kind    int64  `field:"2"`
		Cause   string `field:"3"`
		Culprit string `field:"4"`
	}
	joinRequest struct {
		Run        string    `field:"1"`
		Node       node      `field:"2"`
		Config     runConfig `field:"3"`
		AfterRound int64     `field:"5"`
		WithSeats  bool      `field:"7"`
	}
	joinResponse struct {
		Round     round    `field:"1"`
		Seat      seat     `field:"2"`
		Serial    int64    `field:"4"`
		Previous  roundEnd `field:"7"`
		LongGrace bool     `field:"15"`
	}
	watchRequest struct {
		Run         string `field:"1"`
		Round       int64  `field:"2"`
		Seen        int64  `field:"3"`
		Node        string `field:"4"`
		Incarnation int64  `field:"5,fixed"`
		LongGrace   bool   `field:"15"`
	}
	watchResponse struct {
		Serial    int64 `field:"1"`
		Broken    bool  `field:"2"`
		Closed    bool  `field:"3"`
		Newcomers int64 `field:"6"`
		Lost      bool  `field:"8"`
		LongGrace bool  `field:"15"`
	}
	leaveRequest struct {
		Run  string `field:"1"`
		Node string `field:"2"`
	}
	failRequest struct {
		Run    string `field:"1"`
		Node   string `field:"2"`
		Round  int64  `field:"3"`
		Reason string `field:"4"`
	}
	closeRequest struct {
		Run       string `field:"1"`
		Reason    string `field:"3"`
		Succeeded bool   `field:"4"`
	}
	describeRequest struct {
		Run   string `field:"1"`
		Brief bool   `field:"2"`
		Node  string `field:"3"`
	}
	runRow struct {
		State     int64 `field:"4"`
		LastRound int64 `field:"5"`
	}
	nodeRow struct {
		State     int64 `field:"3"`
		LastRound int64 `field:"6"`
	}
	runResponse struct {
		Run   runRow   `field:"1"`
		Own   nodeRow  `field:"2"`
		Ended roundEnd `field:"5"`
	}
)

// The used fields of rendezvous/store.proto.
type (
	storeRequest struct {
		Run       string   `field:"1"`
		Attempt   int64    `field:"2"`
		Operation int64    `field:"3"`
		Key       string   `field:"4"`
		Values    []string `field:"5"`
		Amount    int64    `field:"6"`
		NoWait    bool     `field:"7"`
	}
	storeResponse struct {
		Value  string `field:"1"`
		Number int64  `field:"2"`
		Found  bool   `field:"3"`
	}
)

// The used fields of rendezvous/job.proto.
type (
	jobRequest struct {
		Job string `field:"1"`
	}
	moveRequest struct {
		Job   string `field:"1"`
		To    int64  `field:"2"`
		Cause string `field:"3"`
	}
	jobRow struct {
		State int64  `field:"2"`
		Cause string `field:"3"`
	}
	jobResponse struct {
		Job jobRow `field:"1"`
	}
	jobEvent struct {
		Number int64  `field:"1"`
		From   int64  `field:"2"`
		To     int64  `field:"3"`
		Cause  string `field:"4"`
	}
	historyResponse struct {
		Events []jobEvent `field:"1"`
	}
	parameterRequest struct {
		Job             string `field:"1"`
		Name            string `field:"2"`
		Value           string `field:"3"`
		ExpectedVersion *int64 `field:"4"`
	}
	parameter struct {
		Value   string `field:"3"`
		Version int64  `field:"4"`
	}
	parameterResponse struct {
		Parameter parameter `field:"1"`
	}
	worker struct {
		Step int64 `field:"3"`
	}
	reportRequest struct {
		Job      string `field:"1"`
		Attempt  int64  `field:"2"`
		Worker   worker `field:"3"`
		Reporter int64  `field:"4,fixed"`
		Number   int64  `field:"5"`
	}
	workersResponse struct {
		Worker worker `field:"1"`
	}
)
