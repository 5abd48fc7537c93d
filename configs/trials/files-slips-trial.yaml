# The file system of files-trial.yaml, whose users also give wrong commands: moves that meet at one name, a folder into
# itself, a drain of a misspelt server. For trials. Run with: zactor sim configs/trials/files-slips-trial.yaml
include: files-trial.yaml
name: files-slips-trial
sim:
  workload: files.workload
  settings: {rest_ms: 120, slips: true}
  sometimes: [slip_refused, slip_left]
