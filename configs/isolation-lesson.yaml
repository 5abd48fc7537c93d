# Is snapshot isolation serializable? A small store keeps lists, its clients run transactions that read the lists and
# append to them, and a judge checks the answers. LESSONS.md explains each step.
# Watch for: two transactions that both commit, although each has missed the append of the other.
# Run with: zactor sim configs/isolation-lesson.yaml --seed 1 --set judge=serializable
#  or with: zactor up -d configs/isolation-lesson.yaml, and then what it suggests to try
name: isolation-lesson
vars:
  judge: snapshot-isolation  # what the judge demands: read-committed, snapshot-isolation, serializable, ...
nodes:
  store: {kind: ./isolation_lesson.py:Store}
sim:
  workload: ./isolation_lesson.py:User
  clients: 4
  settings: {steps_max: 3}
  judges: ["${judge}"]
try:
  - zactor ask store commit snapshot=0 'appends=[["x", 1]]' 'read_keys=["y"]'
  - zactor ask store commit snapshot=0 'appends=[["y", 1]]' 'read_keys=["x"]'
  - zactor ask store read key=x snapshot=2
