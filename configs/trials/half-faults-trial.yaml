# The entities of entities-trial.yaml under half faults, too: a busy loop, a stalled disk, a clock that is wrong for a
# moment, a journal that is cut short, and a flipped bit in each copy.
# In the end, the bytes of the erased entities must have left all disks.
# Run with: zactor sim configs/trials/half-faults-trial.yaml
include: entities-trial.yaml
name: half-faults-trial
nodes:
  accounts: {erase_within: 4s}
  savings: {erase_within: 4s}
  transfers: {erase_within: 4s}
sim:
  workload: ./payments/clients.py:Customer
  also: [busy, stall_disk, wrong_clock]
  operators:
    accounts: [lose_folder, old_folder, cut_journal, flip_copies, lose_host, split, replicas]
  sometimes: [journal_damaged, block_repaired, bundle_repeated, bundle_split]
  settles: [entities.at_rest, entities.are_erased, entities.leave_no_bytes]
