//! The mistakes: a part of a script, and the wrong code that replaces it.

macro_rules! mistakes {
    ($($from:literal => $to:literal;)*) => { &[$(($from, $to)),*] };
}

pub(crate) const MISTAKES: &[(&str, &str)] = mistakes! {
    // lib/acquire.lua
    "if not is_present(member, deadline, expected_ms) then leave(member) end" => "";
    "return length >= most, again" => "return length > most, again";
    "if holds_id(id) then return taken() end"
        => "if holds_id(id) then\n  add_entry(id .. '2', now_ms, note, now_ms + lease_ms)\n  return taken()\nend";
    "if holds_id(id) then return taken() end"
        => "if holds_id(id) then\n  add_entry(id, now_ms, note, now_ms + lease_ms)\n  return taken()\nend";
    " or cools(id) then return" => " then return";
    "    if known then\n      leave(id)\n      settle({})\n    end"
        => "    if known and joined then\n      leave(id)\n      settle({})\n    end";
    "      leave(id)\n      settle({})\n    end\n    return joined" => "      leave(id)\n    end\n    return joined";
    "      leave(id)\n      settle({})\n    end\n    return joined" => "    end\n    return joined";
    "  local again = settle({})\n  local room = fits(id)"
        => "  local again, room = 0, fits(id)\n  if room == 1 then\n    take(id, owner, note, lease_ms, token_for(id))\n    return taken()\n  end";
    "and redis.call('EXISTS', queue) == 0 then" => "then";
    "if not is_present(member, deadline, expected_ms) then" => "if deadline <= now_ms then";
    // lib/adopt.lua
    "    mark(id)\n    mark('adopted" => "    mark('adopted";
    "    mark('adopted|' .. id)\n" => "";
    "tell(id, '3')" => "";
    // lib/check.lua
    "elseif fits(id) < 0 then" => "elseif false then";
    "if known and ticket ~= 0 and not" => "if known and not";
    "and not marks[n]" => "";
    "if #usual > 0 then refresh(unpack(usual)) end" => "";
    "refresh(unpack(usual))" => "refresh(usual[1], usual[2], usual[3])";
    "local heard = expect(waiting[first])" => "local heard = listening(select(4, split_id(waiting[first])))";
    // lib/force.lua
    "if finish(named[i]) then mark(by_caller) end" => "finish(named[i])";
    "redis.call('ZSCORE', gone, by_caller) and 1 or 0" => "finish(named[i]) and 1 or 0";
    "local by_caller = caller .. '|' .. named[i]" => "local by_caller = 'anybody|' .. named[i]";
    "local by_caller = caller .. '|' .. named[i]" => "local by_caller = caller";
    "reply[1] = settle({})" => "";
    "not (holds_id(id) or cools(id))" => "not holds_id(id)";
    "  mark('forced|' .. id)\n" => "";
    "  end_now(id)\n  tell(id, '2')" => "  tell(id, '2')";
    "tell(id, '2')" => "";
    // lib/inspect.lua
    "text(ends_ms > now_ms and ends_ms or 0)" => "text(ends_ms)";
    "if string.find(found[i], '|', 1, true) then" => "if true then";
    "if string.find(found[i], '|', 1, true) then" => "if string.sub(found[i], 1, 1) ~= '-' then";
    // lib/latch.lua
    "if not generation then return ABSENT end" => "if not generation then return OPEN end";
    "if over then return RESET end" => "";
    "if left == 0 then return OPEN end" => "if left <= 1 then return OPEN end";
    "return redis.call('EXISTS', ids) == 1 and WAITS or ABSENT" => "return WAITS";
    "text(now_ms + math.max(ms, KEPT_MS))" => "text(now_ms + ms)";
    "refused = redis.pcall('PEXPIREAT', latch, text(now_ms + ms))" => "refused = 1";
    "math.min(generation, now_us - KEPT_MS * 1000)" => "generation";
    "if old > 0 then" => "if false then";
    "local MOST_OUTCOMES = 32" => "local MOST_OUTCOMES = 31";
    "local MOST_OUTCOMES = 32" => "local MOST_OUTCOMES = 33";
    "not (over or left == 0) then return past end" => "not over then return past end";
    "not (over or left == 0) then return past end" => "left > 0 then return past end";
    "if string.sub(past, 1, #head) == head then return past end" => "";
    "head .. (left == 0 and '1' or '2')" => "head .. (over and '2' or '1')";
    "redis.call('HSET', latch, 'past', all)" => "";
    // lib/mutex.lua
    "    redis.call('PEXPIREAT', holds, text(deadline))\n  end\nend"
        => "    if hold.live == 1 then redis.call('PEXPIREAT', holds, text(deadline)) end\n  end\nend";
    "math.min(hold.since[id], now_ms) + at_least_ms" => "hold.since[id] + at_least_ms";
    "if hold.live == 1 and cool_until > now_ms then" => "if false then";
    "redis.call('PEXPIREAT', holds, text(hold.latest))" => "";
    "hold.owner == owner and not hold.cooling" => "not hold.cooling";
    "and not hold.cooling and hold.live > 0" => "and hold.live > 0";
    "if hold.live >= MOST_ENTRIES then return false end" => "";
    "or may_reenter(id, owners[i]) end" => "end";
    // lib/queue.lua
    "(tonumber(expected) or 0) - now_ms" => "expected ~= '' and 1 or 0";
    "local lives_on = false" => "local lives_on = redis.call('EXISTS', queue) == 1";
    "if redis.call('PTTL', queue) < wait_ms then redis.call('PEXPIREAT', queue, text(deadline)) end" => "";
    "if redis.call('PTTL', queue) < wait_ms then" => "if redis.call('PTTL', queue) == -1 then";
    "if ticket == 0 or ticket > math.max(last, now_us) then" => "if true then";
    "if ticket == 0 or ticket > math.max(last, now_us) then" => "if ticket == 0 then";
    "ticket = math.max(last + 1, now_us)" => "ticket = now_us";
    "redis.call('HDEL', timeouts, id)" => "";
    "return until_ms and tonumber(until_ms) > now_ms" => "return false";
    "return until_ms and tonumber(until_ms) > now_ms" => "return until_ms";
    "redis.call('PEXPIRE', gone, 60000)" => "";
    " and not redis.call('ZSCORE', queue, id) end" => " end";
    // lib/release.lua
    "if late == '1' then" => "if false then";
    "reply[2] = settle({})" => "reply[2] = 0";
    "reply[2] = settle({})" => "reply[2] = reply[1] == 4 and 0 or settle({})";
    // lib/renew.lua
    "return (marks[1] and 2) or (marks[2] and 1) or 0 --" => "return marks[2] and 1 or 0 --";
    "return (marks[1] and 2) or (marks[2] and 1) or 0 --" => "return marks[1] and 2 or 0 --";
    "if not deadline or tonumber(deadline) <= now_ms then" => "if not deadline then";
    "if not deadline or tonumber(deadline) <= now_ms then return 0, why(id) end" => "";
    // lib/rwlock.lua
    "if writes(id) and score('~w') < deadline then" => "if false then";
    "score('~w') < deadline then" => "score('~w') == 0 then";
    "if writes(found[i]) then" => "if writes(found[i]) and string.sub(found[i], 1, 1) ~= '-' then";
    "ipairs(writes(id) and writers() or {})" => "ipairs({})";
    "cool_until = math.max(cool_until, deadline)" => "";
    "local last = writers()[1]" => "local all = writers()\n  local last = all[#all]";
    "if last then\n    redis.call('ZADD', holds, text(last[2]), '~w')\n  else" => "do";
    "if not writes(id) then return score('~w') <= now_ms and 1 or 0 end" => "if not writes(id) then return 1 end";
    "if not writes(id) then return score('~w') <= now_ms and 1 or 0 end"
        => "if not writes(id) then return live() == 0 and 1 or 0 end";
    "  local others = live()\n" => "  local others = score('~w') > now_ms and 1 or 0\n";
    "if others > 0 and owner then" => "if false then";
    "others = mates < MOST_ENTRIES and others - mates or others" => "others = others - mates";
    "return writes(id) and mint(id) or last_token()" => "return mint(id)";
    "return writes(id) and mint(id) or last_token()" => "return last_token()";
    "if type(stale) == 'number' and stale > 0 then redis.call('DEL', notes) end" => "";
    "redis.call('DEL', notes)" => "";
    "if #mates == 0 or unswept == 1 then" => "if #mates == 0 then";
    "if #mates == 0 or unswept == 1 then return false end" => "do return false end";
    "or score('~w') > now_ms or live() == #mates" => "or token_of_writer(mates) ~= nil or live() == #mates";
    "or live() == #mates" => "or true";
    "or live() == #mates" => "";
    "if #mates >= MOST_ENTRIES then return false end" => "";
    "token_of_writer(mates) or token_for(id))" => "token_for(id))";
    "found[id] or known[i]" => "found[id]";
    // lib/semaphore.lua
    "freed = freed + (tonumber(weights[i] or share) or 0)" => "freed = freed + 1";
    "(tonumber(weights[i] or share) or 0)" => "(tonumber(share) or 0)";
    "redis.call('ZREM', holds, unpack(changed))" => "";
    "text(score('#u') - freed)" => "text(score('#u'))";
    "redis.call('ZADD', holds, text(weight_of(id)), '=-' .. id)" => "redis.call('ZADD', holds, '0', '=-' .. id)";
    "redis.call('ZADD', holds, text(weight_of(id)), '=-' .. id)" => "";
    "  redis.call('ZREM', holds, '=' .. id)\n  return cool_until" => "  return cool_until";
    "if redis.call('ZSCORE', holds, '#l') then return end" => "";
    "  redis.call('ZADD', holds, text(limit), '#l')\n  lasts(now_ms + idle_ms)"
        => "  redis.call('ZADD', holds, text(limit), '#l')";
    "if limit == 0 then return 0 end" => "if limit == 0 then return 1 end";
    "if weight > limit then return -1 end" => "";
    "score('#u') + weight <= limit and 1" => "score('#u') + weight <= limit + 1 and 1";
    "score('#u') + weight <= limit and 1" => "score('#u') + weight < limit and 1";
    "score('#u') + weight <= limit and 1" => "score('#u') + 1 <= limit and 1";
    "text(score('#u') + weight_of(id)), '#u')" => "text(score('#u') + 1), '#u')";
    "text(score('#u') + weight_of(id)), '#u')" => "text(score('#u')), '#u')";
    "(tonumber(weight) or 0) > limit" => "false";
    // lib/limit.lua
    "bound = limit, review_ms = 0" => "bound = 0, review_ms = 0";
    "if tonumber(left) ~= limit then" => "if not left then";
    "if ends_ms > math.max(left_ends_ms + 1000, now_ms + LONGEST_HOLD_MS) then return origin end" => "";
    "math.max(left_ends_ms + 1000, now_ms + LONGEST_HOLD_MS)" => "now_ms + LONGEST_HOLD_MS";
    "math.max(left_ends_ms + 1000, now_ms + LONGEST_HOLD_MS)" => "left_ends_ms + 1000";
    "if process.is_current and (redis" => "if (redis";
    "if process.is_current and (redis" => "if false and (redis";
    "process.seen_ms + ABSENT_MS > now_ms" => "true";
    "process.seen_ms + ABSENT_MS > now_ms" => "process.seen_ms == now_ms";
    "has_news = has_news or process.is_current ~= is_current" => "";
    " and own.seen_ms + REVIEW_MS > now_ms" => "";
    "process.number > least.number" => "process.number < least.number";
    " or (own.number or number) < number" => "";
    "math.min(lowest or process.number, process.number)" => "process.number";
    "(origin.bound == 0 or lowest < origin.bound)" => "true";
    "lowest < origin.bound" => "lowest <= origin.bound";
    "is_lowest and UNUSED_MS or ABSENT_MS" => "ABSENT_MS";
    "if origin.limit == 0 and redis.call('HLEN', notes) > 0 then redis.call('DEL', notes) end" => "";
    " or origin.review_ms > now_ms + REVIEW_MS" => "";
    "follow(-first, id)" => "set_up(-first)";
    // lib/settle.lua
    "callers[head] and lease or math.min(lease, math.max(grant_ms, expected_ms))" => "lease";
    "math.max(grant_ms, expected_ms)" => "grant_ms";
    "not callers[head] and listening(inbox)" => "listening(inbox)";
    "(expected_ms > 0 or listening(inbox))" => "true";
    "(expected_ms > 0 or listening(inbox))" => "listening(inbox)";
    "heard and 0 or grant_ms" => "heard and 0 or check_ms";
    "math.max(absent_ms, heard and 0 or grant_ms)" => "heard and 0 or math.max(absent_ms, grant_ms)";
    "if unswept == 1 then return 1 end" => "";
    "redis.call('ZRANGE', queue, '0', '0')[1]" => "redis.call('ZRANGE', queue, -1, -1)[1]";
    "return deadline > now_ms and (" => "return (";
    "if not (callers[head] or is_present(" => "if not (callers[head] or (room == 0 and deadline > now_ms) or is_present(";
    "      granted = granted + 1" => "      return 0";
    "    end\n  end\n  return 1\nend" => "    end\n  end\n  return 0\nend";
    // lib/shares.lua
    "return deadline > now_ms and deadline or nil" => "return deadline > 0 and deadline or nil";
    "if holds_id(id) then live[#live + 1] = id end" => "live[#live + 1] = id";
    "if #ids == 0 then return redis.call('HDEL', notes, '=' .. owner) end" => "";
    "if redis.call('PTTL', holds) < deadline - now_ms then" => "if true then";
    "if redis.call('PTTL', holds) < deadline - now_ms then redis.call('PEXPIREAT', holds, text(deadline)) end" => "";
    "if redis.call('PTTL', notes) < deadline - now_ms then" => "if redis.call('PTTL', notes) < 0 then";
    "if redis.call('PTTL', notes) < deadline - now_ms then redis.call('PEXPIREAT', notes, text(deadline)) end" => "";
    "mates[#mates + 1] = id" => "mates = { id }";
    "if deadline <= score(id) then return end" => "";
    "redis.call('ZADD', holds, text(deadline), id)\n  lasts(math.max(deadline, now_ms + idle_ms))\n  raised(id, deadline)"
        => "redis.call('ZADD', holds, text(deadline), id)\n  raised(id, deadline)";
    "redis.call('ZADD', holds, text(deadline), id)\n  lasts(math.max(deadline, now_ms + idle_ms))\n  raised(id, deadline)"
        => "redis.call('ZADD', holds, text(deadline), id)\n  lasts(math.max(deadline, now_ms + idle_ms))";
    "redis.call('HDEL', notes, unpack(ids))" => "";
    "keep_entries(owner, entries_of(owner))" => "";
    "keep_entries(owner, entries_of(owner))" => "keep_entries(owner, { ids[i] })";
    "if #ended > 0 then remove(ended) end" => "";
    "if #ended > 0 then remove(ended) end"
        => "if #ended > 0 then\n    remove(ended)\n    if score('~w') <= now_ms then redis.call('ZREM', holds, '~w') end\n  end";
    "unswept = #ended == MOST_EXPIRED and 1 or 0" => "unswept = 0";
    "math.min(since, now_ms) + at_least_ms" => "since + at_least_ms";
    "if cool_until > now_ms and (" => "if false and (";
    "(cools_beside(id) or #entries_of(owner) <= 1)" => "true";
    "(cools_beside(id) or #entries_of(owner) <= 1)" => "#entries_of(owner) <= 1";
    "(cools_beside(id) or #entries_of(owner) <= 1)" => "false";
    "    redis.call('ZREM', holds, id)\n    redis.call('HSET'" => "    redis.call('HSET'";
    "    keep_entries(owner, entries_of(owner))\n    lasts(cool_until)" => "    lasts(cool_until)";
    "lasts(cool_until)" => "";
    "    remove({ id })\n  end\n  ended(id)\n" => "    remove({ id })\n  end\n";
    "first_to_end(1)[2]" => "first_to_end(2)[4]";
    "if other and (other == inbox or not which) then" => "if other and not which then";
    "return (marks[1] and 2) or (marks[2] and 1) or 0\nend" => "return marks[2] and 1 or 0\nend";
    "return (marks[1] and 2) or (marks[2] and 1) or 0\nend" => "return marks[1] and 2 or 0\nend";
    // lib/tell.lua
    "'^([^|]*)|(.*)$'" => "'^(.*)|(.*)$'";
    "if inbox and tonumber(found[i + 1]) > now_ms then" => "if inbox then";
    "'ZREMRANGEBYRANK', waiters, 0, #found / 2 - 1" => "'ZREMRANGEBYRANK', waiters, 0, -1000";
    "waiters, 0, #found / 2 - 1" => "waiters, 0, #found / 2";
    "return redis.pcall('EXISTS', waiters) == 1 and 1 or 0" => "return 0";
    // lib/token.lua
    "'^[^|]*|%d+|p|'" => "'|p|'";
    "and 64 or 1" => "and 63 or 1";
    "and 64 or 1" => "and 64 or 64";
    "if floor + step > fresh and floor <= now_us + 86400000000 then" => "if false then";
    "and floor <= now_us + 86400000000" => "";
    "if not last then return minted end" => "if true then return minted end";
    "if number + step > fresh then" => "if false then";
    // fair/cancel.lua
    "if leave(id) == 0 then return false end" => "leave(id)";
    "  mark(id)\n  tell(id, '6')" => "  tell(id, '6')";
    "tell(id, '6')" => "";
    // latch/arm.lua
    "if armed_as or state() < RESET then" => "if armed_as and tonumber(armed_as) == generation or state() < RESET then";
    "state() < RESET then" => "state() < OPEN then";
    "state() < RESET then" => "state() < ABSENT then";
    "if armed_as then return { 1, text(tonumber(armed_as)) } end\n  return { 0" => "return { 0";
    "generation = math.max(now_us, (generation or 0) + 1, tonumber(last[2] or 0) + 1)" => "generation = now_us";
    ", tonumber(last[2] or 0) + 1)" => ")";
    "redis.call('ZADD', ids, fresh, call_id)" => "";
    "\nrecord_outcome()" => "";
    // latch/count_down.lua
    "if now_is == RESET then return reply({ 2, text(generation) }) end" => "";
    "if text(generation) ~= meant then return reply({ 0, text(generation) }) end" => "";
    "if counted_as > generation then" => "if false then";
    "if counted_as > generation then" => "if counted_as > 0 then";
    "answer = count - (counted_as - generation)" => "answer = left";
    "elseif left > 0 then" => "else";
    "redis.call('ZADD', ids, text(generation + count - left + 1), id)" => "";
    "'left', text(left - 1))" => "'left', text(math.max(0, left - 2)))";
    "local refused = type(set) == 'table' and set or end_in(expires_ms)" => "local refused";
    "if arrival ~= '' then record_outcome(arrival) end" => "";
    "fields[#fields + 1] = outcomes()" => "fields[#fields + 1] = outcomes(arrival)";
    "left == 0 and tell('1') or 0" => "0";
    "left == 0 and tell('1')" => "left <= 1 and tell('1')";
    // latch/leave.lua
    "if redis.call('ZREM', waiters, listener) == 1" => "if redis.call('ZSCORE', waiters, listener)";
    // latch/look.lua
    "{ now_is, text(generation), left," => "{ now_is, text(generation), math.max(left, 1),";
    "keeps == '1' and end_in(expires_ms)" => "false";
    "keeps == '1' and end_in(expires_ms)" => "end_in(expires_ms)";
    "keeps == '1' and end_in(expires_ms)" => "keeps == '1' and left > 0 and end_in(expires_ms)";
    // latch/reset.lua
    "or text(generation) ~= meant then return { 0, 0 }" => "then return { 0, 0 }";
    "local code = 2" => "local code = 1";
    "redis.call('HSET', latch, 'over', '1')" => "redis.call('DEL', latch)";
    "  end_in(KEPT_MS)" => "";
    "tell(left == 0 and '1' or '2')" => "0";
    "tell(left == 0 and '1' or '2')" => "tell('1')";
    "tell(left == 0 and '1' or '2')" => "tell('2')";
    // latch/wait.lua
    "  redis.call('ZREM', waiters, listener)\n  if now_is == OPEN" => "  if now_is == OPEN";
    "redis.call('ZADD', waiters, text(now_ms + wait_ms), listener)" => "";
    "if redis.call('PTTL', waiters) < wait_ms then" => "if redis.call('ZCARD', waiters) == 1 then";
    "local refused = redis.pcall('PEXPIREAT', waiters, text(now_ms + wait_ms))" => "local refused";
    "if tonumber(first[i]) <= now_ms then" => "if tonumber(first[i]) <= now_ms + 3000 then";
    "if dead > 0 then" => "if false then";
    "check_ms = math.max(1, math.min(check_ms, ends_ms))" => "";
    "check_ms, outcomes() }" => "check_ms, '' }";
    // multi/acquire.lua
    "  read_hold = read_hold, holds_id = holds_id, cools"
        => "  read_hold = read_hold, holds_id = function(_) return false end, cools";
    "kinds.fair = kinds.mutex" => "kinds.fair = kinds.rwlock";
    "which * KEYED" => "0";
    "if is_gone(id) or kind.cools(id) then return { 4, which } end" => "";
    "  kind.check()\n" => "";
    "  if kind.may_reenter(id, owner) then\n" => "  if false then\n";
    "if room < 0 then return { 5, which } end" => "";
    "if room == 0 or" => "if";
    "or redis.call('EXISTS', queue) == 1 then" => "then";
    "  kind.read_hold()\n  if kind.holds_id" => "  if kind.holds_id";
    "missing = missing or which" => "missing = which";
    "refusal = refusal or refusal_of" => "refusal = refusal_of";
    "if held > 0 and missing then return { 3, missing } end" => "";
    "if refusal then return refusal end" => "";
    "if held == 0 then\n  each" => "if true then\n  each";
    "if not enters_again[which] then" => "if true then";
    "    kind.read_hold()\n    if held" => "    if held";
    "if held == 0 then kind.reenter" => "if false then kind.reenter";
    // mutex/acquire.lua
    "redis.call('EXISTS', holds, queue, gone) == 0" => "redis.call('EXISTS', holds, gone) == 0";
    // mutex/adopt.lua
    "if not may_reenter(id, owner) then" => "if hold.live == 0 then";
    "redis.call('HDEL', holds, unpack(earlier))" => "";
    "  drop_expired()\n  hold.entries" => "  hold.entries";
    "math.max(latest, now_ms + lease_ms)" => "now_ms + lease_ms";
    // mutex/queue.lua
    "most > 0 and redis.call('ZRANGE', queue, 0, most - 1, 'WITHSCORES') or {}"
        => "redis.call('ZRANGE', queue, 0, most - 1, 'WITHSCORES')";
    // mutex/release.lua
    "and redis.call('EXISTS', queue) == 0\n" => "\n";
    "if late == '0' and at_least_ms == '0' and redis" => "if at_least_ms == '0' and redis";
    "if late == '0' and at_least_ms == '0' and redis" => "if late == '0' and redis";
    "redis.call('HLEN', holds) == 3" => "redis.call('HLEN', holds) >= 3";
    // mutex/renew.lua
    "if not deadline or deadline <= now_ms or found[2] then"
        => "if not deadline then deadline, rest = 0, '|0|' end\n  if found[2] then";
    "if not deadline or deadline <= now_ms or found[2] then" => "if not deadline or found[2] then";
    "if not deadline or deadline <= now_ms or found[2] then" => "if not deadline or deadline <= now_ms then";
    "if wanted > deadline then" => "if true then";
    "if redis.call('PTTL', holds) < lease_ms then redis.call('PEXPIREAT', holds, text(wanted)) end" => "";
    "if redis.call('PTTL', holds) < lease_ms then redis.call('PEXPIREAT', holds, text(wanted)) end"
        => "redis.call('PEXPIREAT', holds, text(wanted))";
    // rwlock/acquire.lua
    "if tonumber(first[2] or 0) <= now_ms then return false end" => "";
    "if against[1] or against[2] then return false end" => "if against[2] then return false end";
    "if against[1] or against[2] then return false end" => "if against[1] then return false end";
    "return not (known[1] or known[2])" => "return not known[1]";
    "holds, notes, queue, queue, queue, gone, gone, gone)" => "holds, notes, gone, gone, gone)";
    "redis.call('ZADD', holds, deadline, id, deadline, '~w')" => "redis.call('ZADD', holds, deadline, id)";
    "elseif redis.call('ZADD', holds, 'NX', deadline, id) == 0 then"
        => "elseif redis.call('ZADD', holds, deadline, id) == 7 then";
    "if there == 0 or redis.call('PTTL', holds) < lease_ms then" => "if there == 0 then";
    "if there == 0 or redis.call('PTTL', notes) < lease_ms then" => "if there == 0 then";
    "redis.call('HDEL', notes, id, '=' .. owner)\n    return" => "return";
    // rwlock/adopt.lua
    "read_hold()\nif not holds_id(id) then\n  if not is_new(id) then return { 4, now_text } end"
        => "if not holds_id(id) then\n  if not is_new(id) then return { 4, now_text } end";
    "if writes(entry) == writes(id) then" => "if true then";
    "latest = math.max(latest, holds_id(entry))" => "";
    "first = math.min(first, since_of(entry))" => "";
    "minted = tonumber(token_of(entry)) > tonumber(minted) and token_of(entry) or minted" => "minted = mint(id)";
    "if #earlier == 0 then return { 0, 0, now_text } end" => "";
    "  remove(earlier)\n" => "";
    // rwlock/exchange.lua
    "or (unswept == 0 and live() == 1)" => "";
    "minted = token_of(old)" => "minted = last_token()";
    "  elseif not minted then\n    minted = mint(id)\n" => "  elseif not minted then\n    minted = last_token()\n";
    "  elseif not minted then\n    minted = mint(id)\n" => "  else\n    minted = mint(id)\n";
    "  mark(old)\n" => "";
    "  remove({ old })\n" => "";
    "  ended(old)\n" => "";
    "since > 0 and since or now_ms, minted" => "now_ms, minted";
    "minted, owner, note, deadline)\nend" => "minted, owner, note, now_ms + 30000)\nend";
    "if not is_new(id) then return { 4 } end\n  if not holds_id(old)" => "if not holds_id(old)";
    "if not holds_id(old) then return { 0, settle({}), why_not_held(old) } end"
        => "if not holds_id(old) then add(old, now_ms, '0', owner, note, now_ms + 1000) end";
    "if writes(id) and not may_write() then return { 2, unswept } end" => "";
    "return { 2, unswept }" => "return { 2, 0 }";
    "return { 1, settle({}), token_of(id)" => "return { 1, 0, token_of(id)";
    // rwlock/release.lua
    "if not deadline or tonumber(deadline) <= now_ms or" => "if not deadline or";
    "or redis.call('EXISTS', queue) == 1 then return nil end" => "then return nil end";
    "if redis.call('ZCARD', holds) == alone and redis.call('HLEN', notes) == 2\n    and (share == 'r' or redis.call('ZSCORE', holds, '~w')) then"
        => "if true then";
    "late == '0' and at_least_ms == '0' and quickly()" => "at_least_ms == '0' and quickly()";
    "late == '0' and at_least_ms == '0' and quickly()" => "late == '0' and quickly()";
    // semaphore/acquire.lua
    "if not found[1] and not found[2]" => "if not found[2]";
    "if not found[1] and not found[2]" => "if not found[1]";
    "and sum <= server" => "and sum <= server + 1";
    "redis.call('EXISTS', queue, gone) == 0" => "redis.call('EXISTS', gone) == 0";
    "redis.call('EXISTS', queue, gone) == 0" => "redis.call('EXISTS', queue) == 0";
    "and redis.call('ZCOUNT', holds, '1000000000', text(now_ms)) == 0" => "";
    "and redis.call('HEXISTS', notes, '=' .. owner) == 0 then" => "then";
    "if redis.call('PTTL', holds) < least_ms then redis.call('PEXPIREAT', holds, ends) end" => "";
    "if redis.call('PTTL', notes) < least_ms then redis.call('PEXPIREAT', notes, ends) end" => "";
    "if server ~= limit then return { 1," => "if false then return { 1,";
    "if server ~= limit then reply[#reply + 1] = 'limit|' .. text(server) end" => "";
    "if is_new_limit and (reply[1] == 1 or reply[1] >= 4) then settle({}) end" => "";
    // semaphore/check.lua
    "follow(-limit, waiting[FIRST])" => "set_up(-limit)";
    // semaphore/adopt.lua
    "  remove(earlier)\n" => "";
    "moved[#moved + 1], moved[#moved + 2] = '0', '=' .. entry" => "";
    "if not holds_id(id) then\n  -- An expired" => "if true then\n  -- An expired";
    "if not is_new(id) or cools(id) or redis.call('ZSCORE', holds, id) then return { 4, now_text } end\n  local earlier"
        => "local earlier";
    "or redis.call('ZSCORE', holds, id) then return { 4, now_text } end\n  local earlier"
        => "then return { 4, now_text } end\n  local earlier";
    "math.max(latest, score(entry))" => "latest";
    "first = math.min(first, since)" => "first = now_ms";
    "latest, text(weight), '=' .. id, unpack(moved))" => "latest)";
    // semaphore/release.lua
    "at_least_ms == '0' and redis.call('EXISTS', queue) == 0 then" => "at_least_ms == '0' then";
    "found[1] and tonumber(found[1]) > now_ms and redis" => "found[1] and redis";
    "if owner and redis.call('HGET', notes, '=' .. owner) == cmsgpack.pack({ id }) then" => "if owner then";
    "tonumber(found[2] or string.match(id, '^[^|]*|%d+|(%d+)|'))" => "tonumber(string.match(id, '^[^|]*|%d+|(%d+)|'))";
    "redis.call('ZREM', holds, id, '=' .. id)" => "redis.call('ZREM', holds, id)";
    "redis.call('ZADD', holds, text(tonumber(found[3]) - weight), '#u')" => "";
    // semaphore/reset_limit.lua
    "review(origin)\norigin.bound" => "origin.bound";
    "origin.bound, origin.is_set = 0, false" => "origin.is_set = false";
    "limit, tonumber(redis.call('ZRANGE', holds, -1, -1, 'WITHSCORES')[2] or 0))" => "limit, origin.ends_ms)";
    "limit, tonumber(redis.call('ZRANGE', holds, -1, -1, 'WITHSCORES')[2] or 0))" => "limit, 0)";
    // semaphore/set_limit.lua
    "origin.bound, origin.is_set = limit, true" => "";
    "origin.bound, origin.is_set = limit, true" => "origin.bound = limit";
    "math.max(origin.ends_ms, now_ms + keep_ms)" => "origin.ends_ms";
    "math.max(origin.ends_ms, now_ms + keep_ms)" => "now_ms + 60000";
    "return { settle({}), now_text }" => "return { 0, now_text }";
};
