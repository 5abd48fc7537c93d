# The shipped trial of streams, with a reader that falls behind, and with judges that look into the kernel.
include: ../../configs/trials/streams-trial.yaml
sim:
  workload: ./backlog_trial.py:PausingReader
  sometimes: [stream_broken, stream_not_begun, reader_left, worker_gone, reader_behind, burst_read]
  judges:
    - ../../configs/trials/counting.py:no_handler_outlives_its_reader
    - ./backlog_trial.py:workers_wait_for_their_readers
  settles: [../../configs/trials/counting.py:no_handler_is_left, ./backlog_trial.py:nobody_waits_for_a_reader]
