import java.io.BufferedReader;
import java.io.BufferedWriter;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.OutputStreamWriter;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.function.Supplier;
import java.util.stream.Collectors;
import org.apache.kafka.clients.consumer.ConsumerPartitionAssignor.Subscription;
import org.apache.kafka.clients.consumer.CooperativeStickyAssignor;
import org.apache.kafka.common.Node;
import org.apache.kafka.common.PartitionInfo;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.coordinator.group.api.assignor.SubscribedTopicDescriber;
import org.apache.kafka.coordinator.group.api.assignor.SubscriptionType;
import org.apache.kafka.coordinator.group.assignor.UniformAssignor;
import org.apache.kafka.coordinator.group.modern.Assignment;
import org.apache.kafka.coordinator.group.modern.GroupSpecImpl;
import org.apache.kafka.coordinator.group.modern.MemberSubscriptionAndAssignmentImpl;

/** Gives each case that comes to Kafka's assignors: RUNS. A case is three lines; the answer of each assignor is two. */
class Assignors {
    /** Partitions of each topic, topics of each member, and the member that has each partition; -1: nobody. */
    record Case(int[] topics, int[][] wishes, int[][] owners) {}

    public static void main(String[] args) throws IOException {
        int runs = Integer.parseInt(args[0]);
        var in = new BufferedReader(new InputStreamReader(System.in));
        var out = new BufferedWriter(new OutputStreamWriter(System.out));
        for (String line = in.readLine(); line != null; line = in.readLine()) {
            Case given = new Case(numbers(line), lists(in.readLine()), lists(in.readLine()));
            uniform(given, runs, out);
            sticky(given, runs, out);
            out.flush();
        }
    }

    static int[] numbers(String text) {
        return text.isEmpty() ? new int[0] : Arrays.stream(text.split(" ")).mapToInt(Integer::parseInt).toArray();
    }

    static int[][] lists(String text) {
        return Arrays.stream(text.split(";", -1)).map(Assignors::numbers).toArray(int[][]::new);
    }

    static String topic(int at) {
        return "t" + at;
    }

    /**
     * The last answer, and the median time of the later half of all runs: by then the code is warm. Who needs seconds
     * gets fewer runs.
     */
    static <T> T timed(int runs, BufferedWriter out, Supplier<T> assign) throws IOException {
        double[] times = new double[runs];
        T answer = null;
        int run = 0;
        for (double spent = 0; run < runs && spent < 2_000; spent += times[run++]) {
            long started = System.nanoTime();
            answer = assign.get();
            times[run] = (System.nanoTime() - started) / 1e6;
        }
        double[] warm = Arrays.copyOfRange(times, run / 2, run);
        Arrays.sort(warm);
        out.write(warm[warm.length / 2] + "\n");
        return answer;
    }

    static void write(BufferedWriter out, int[][] owners) throws IOException {
        String text = Arrays.stream(owners)
                .map(topic -> Arrays.stream(topic).mapToObj(Integer::toString).collect(Collectors.joining(" ")))
                .collect(Collectors.joining(";"));
        out.write(text + "\n");
    }

    static int[][] nobody(Case given) {
        int[][] owners = new int[given.topics.length][];
        for (int topic = 0; topic < owners.length; topic++) {
            owners[topic] = new int[given.topics[topic]];
            Arrays.fill(owners[topic], -1);
        }
        return owners;
    }

    /** The assignor of the broker. */
    static void uniform(Case given, int runs, BufferedWriter out) throws IOException {
        Map<Uuid, Map<Integer, String>> owners = new HashMap<>();
        List<Map<Uuid, Set<Integer>>> held = new ArrayList<>();
        for (int member = 0; member < given.wishes.length; member++) held.add(new HashMap<>());
        for (int topic = 0; topic < given.topics.length; topic++) {
            Uuid id = new Uuid(1, topic);
            for (int index = 0; index < given.topics[topic]; index++) {
                int owner = given.owners[topic][index];
                if (owner < 0) continue;
                owners.computeIfAbsent(id, any -> new HashMap<>()).put(index, "" + owner);
                held.get(owner).computeIfAbsent(id, any -> new HashSet<>()).add(index);
            }
        }
        boolean isEqual = Arrays.stream(given.wishes).allMatch(wish -> Arrays.equals(wish, given.wishes[0]));
        Map<List<Integer>, Set<Uuid>> wishes = new HashMap<>();
        Map<String, MemberSubscriptionAndAssignmentImpl> members = new HashMap<>();
        for (int member = 0; member < given.wishes.length; member++) {
            List<Integer> wish = Arrays.stream(given.wishes[member]).boxed().toList();
            Set<Uuid> topics = wishes.computeIfAbsent(wish,
                    all -> all.stream().map(topic -> new Uuid(1, topic)).collect(Collectors.toSet()));
            members.put("" + member, new MemberSubscriptionAndAssignmentImpl(
                    Optional.empty(), Optional.empty(), topics, new Assignment(held.get(member))));
        }
        var type = isEqual ? SubscriptionType.HOMOGENEOUS : SubscriptionType.HETEROGENEOUS;
        var group = new GroupSpecImpl(members, type, owners);
        var describer = new SubscribedTopicDescriber() {
            @Override
            public int numPartitions(Uuid topic) {
                return given.topics[(int) topic.getLeastSignificantBits()];
            }

            @Override
            public Set<String> racksForPartition(Uuid topic, int partition) {
                return Set.of();
            }
        };
        var answer = timed(runs, out, () -> new UniformAssignor().assign(group, describer));
        int[][] found = nobody(given);
        answer.members().forEach((member, assigned) -> assigned.partitions().forEach((topic, indices) -> {
            for (int index : indices) {
                found[(int) topic.getLeastSignificantBits()][index] = Integer.parseInt(member);
            }
        }));
        write(out, found);
    }

    /** The assignor of the client. What changes hands is given up in one round and given away in the next. */
    static void sticky(Case given, int runs, BufferedWriter out) throws IOException {
        Map<String, List<PartitionInfo>> topics = new HashMap<>();
        for (int topic = 0; topic < given.topics.length; topic++) {
            List<PartitionInfo> partitions = new ArrayList<>();
            for (int index = 0; index < given.topics[topic]; index++) {
                partitions.add(new PartitionInfo(topic(topic), index, null, new Node[0], new Node[0]));
            }
            topics.put(topic(topic), partitions);
        }
        int[][] owners = given.owners;
        for (int round = 0; round < 2; round++) {
            List<List<TopicPartition>> held = new ArrayList<>();
            for (int member = 0; member < given.wishes.length; member++) held.add(new ArrayList<>());
            for (int topic = 0; topic < owners.length; topic++) {
                for (int index = 0; index < owners[topic].length; index++) {
                    if (owners[topic][index] >= 0) {
                        held.get(owners[topic][index]).add(new TopicPartition(topic(topic), index));
                    }
                }
            }
            Map<String, Subscription> members = new HashMap<>();
            for (int member = 0; member < given.wishes.length; member++) {
                List<String> wish = Arrays.stream(given.wishes[member]).mapToObj(Assignors::topic).toList();
                members.put("" + member, new Subscription(wish, null, held.get(member), round, Optional.empty()));
            }
            Supplier<Map<String, List<TopicPartition>>> assign =
                    () -> new CooperativeStickyAssignor().assignPartitions(topics, new HashMap<>(members));
            var answer = round == 0 ? timed(runs, out, assign) : assign.get();
            int[][] found = nobody(given);
            answer.forEach((member, partitions) -> partitions.forEach(partition -> {
                int topic = Integer.parseInt(partition.topic().substring(1));
                found[topic][partition.partition()] = Integer.parseInt(member);
            }));
            owners = found;
        }
        write(out, owners);
    }
}
